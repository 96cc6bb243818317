package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"os"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/cmd/internal/agent"
)

const agentHelp = `agent runs one member of the cluster, or a client with --client. It runs until it receives
SIGINT or SIGTERM, and a second signal ends it at once. Members can start in any order. A
member that has just started grants nothing for about one lease TTL, because it cannot know
what it granted before. It skips this startup wait after a clean restart.

Every setting is a flag, an environment variable (such as DMUTEX_MAX_CLOCK_DRIFT), and a key
in the TOML file of --config. Flags override the environment, and the environment overrides
the file. This file can be the same on all hosts:

  peers     = ["h1.example.net", "h2.example.net", "h3.example.net"]
  bootstrap = ["h1.example.net", "h2.example.net", "h3.example.net"]
  keys      = "/etc/dmutex"
  state     = "/var/lib/dmutex"

Every member needs a state directory of its own that survives a reboot. A new cluster forms
when all members in bootstrap are running with empty state directories. Delete bootstrap
afterwards. An empty member without it waits until an existing cluster adds it.

"dmutex keygen" creates a directory of certificates for each node. The certificate tells the
agent which node it is. Without certificates, an agent listens only on loopback addresses,
unless you pass --insecure.

SIGHUP reloads the certificates, the API tokens, and peers, bootstrap, monitoring and log-level
in the file. The log names any other settings that have changed and need a restart. Changed
certificates are also noticed within a minute. An invalid file is logged and ignored.
With --auto-reload, a change of the configuration file or the token file acts like SIGHUP.

To change the members, edit peers on all hosts and send SIGHUP, in any order. A name joins
when a majority of the voters list it, and leaves when a majority no longer do. Locks stay
held. "dmutex members" shows what the next step waits for.

--check prints the value and the source of each setting, reports all errors, and exits.

The API serves /readyz (200 for a voter or a client that is in contact with a majority of the
voters, otherwise 503 with the reason), /healthz (503 if the node hangs), /metrics, and a
status page at /ui. With --api-token-file, requests must carry one of the tokens in that file,
and the API may listen on a public address. "dmutex keygen --help" describes their roles. With
--api-cert-file and --api-key-file, the API uses TLS.

--monitoring opens a second port for Prometheus and load balancers. It serves only /metrics,
/healthz, /readyz and /leaderz, without a token and without TLS. The API is not affected.

SIGTERM restarts without interrupting commands, if the agent has a state directory (--state,
on Linux). Commands keep running and waiters keep their places, provided that the next agent
starts within about 2 seconds (2/3 of --ttl, minus five round trips to the members). Otherwise
"dmutex lock" terminates the commands before their leases expire. While members are down the
limit can be as short as 1/6 of --ttl, so restart one agent at a time. --dev has a state
directory for each API address, in /tmp or $TMPDIR, so its values and jobs survive a restart.

SIGINT drains the agent. So does SIGTERM if the agent cannot save its leases, for example
without a state directory or on a full disk. The commands receive SIGTERM, and the agent renews
their leases for up to 25 seconds while they exit. They are killed after that, or after their
--stop-timeout. The systemd unit sends SIGINT for a stop and SIGTERM for a restart.

The exit status is 64 if the settings are invalid, 69 if the host to listen on cannot be
resolved, and 1 if the agent has to stop for another reason.`

func newAgentCommand(streams Streams) *cobra.Command {
	opts := agent.Options{Host: streams.Host}
	var check, asJSON bool
	cmd := &cobra.Command{
		Use:   "agent --peers LIST --keys DIR --state DIR",
		Short: "Run one node of the cluster, with an HTTP API for programs on this machine",
		Long:  agentHelp,
		Example: `  dmutex agent --dev
  dmutex agent --name a --state a --bootstrap a,b,c --peers a=127.0.0.1:7946,b=127.0.0.1:7947,c=127.0.0.1:7948
  dmutex agent --keys /etc/dmutex --state /var/lib/dmutex --peers h1.example.net,h2.example.net,h3.example.net
  dmutex agent --config /etc/dmutex.toml --log-format json
  dmutex agent --config /etc/dmutex.toml --check`,
		Args: checkAgentArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case asJSON && !check:
				return usageErrorf("--json needs --check; for logs in JSON, use --log-format json")
			case opts.Dev && opts.File != "":
				return usageErrorf("--config cannot be combined with --dev, which runs a single node without a configuration")
			case !opts.Dev:
				opts.File = cmp.Or(opts.File, os.Getenv(agent.ConfigVariable))
			}
			if check {
				return runCheck(cmd.Context(), opts, asJSON, streams)
			}
			return agent.Run(cmd.Context(), opts, streams.Err)
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	opts.Flags = flags
	agent.DefineFlags(flags)
	flags.StringVar(&opts.File, "config", "", "TOML file with settings; also "+agent.ConfigVariable)
	flags.BoolVar(&opts.Dev, "dev", false, "run a single node without a configuration, for development")
	flags.BoolVar(&check, "check", false, "validate and print the configuration without starting")
	flags.BoolVar(&asJSON, "json", false, "with --check, print JSON")
	completeChoices(cmd)
	return cmd
}

// checkAgentArgs rejects all arguments. The usual cause of one is a space in the list of peers.
func checkAgentArgs(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && cmd.Flags().Changed("peers") {
		return usageErrorf("unexpected %q: write the peers in one argument, with commas", args[0])
	}
	return usageArgs(cobra.NoArgs)(cmd, args)
}

// runCheck implements "dmutex agent --check".
func runCheck(ctx context.Context, opts agent.Options, asJSON bool, streams Streams) (err error) {
	report := agent.Check(ctx, opts)
	if asJSON {
		encoder := json.NewEncoder(streams.Out)
		encoder.SetIndent("", "  ")
		encoder.SetEscapeHTML(false)
		err = encoder.Encode(report)
	} else {
		err = report.Print(streams.Out, streams.Err)
	}
	if err == nil && len(report.Errors) > 0 {
		return &exitError{status: exitUsage}
	}
	return err
}
