package option

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/transport/mtls"
)

// Agent holds the addresses and the credentials with which a command reaches its agents.
type Agent struct {
	Host      agent.Host // The local machine if it is nil.
	Addr      string
	TokenFile string
	CAFile    string
	token     string
	CA        []byte      // The content of CAFile.
	TLS       *tls.Config // The configuration that trusts CAFile, or nil without that file.

	client *client.Client // All requests use this client, because it remembers IP addresses and tokens.
}

// Define adds the flags.
func (a *Agent) Define(flags *pflag.FlagSet, host agent.Host) {
	a.Host = host
	flags.StringVar(&a.Addr, "api", "", "the agent's `ADDR`: the path of its socket, HOST:PORT or https://HOST:PORT; "+
		"a gateway needs no port, and may have a path; "+
		"separate several agents by commas; also DMUTEX_API (default on Linux: /run/dmutex/api.sock)")
	flags.StringVar(&a.TokenFile, agent.TokenFileFlag, "",
		"`FILE` with an API token; also DMUTEX_API_TOKEN_FILE, or the API token itself in "+agent.TokenVariable)
	flags.StringVar(&a.CAFile, agent.CAFileFlag, "", "`FILE` with the CA of the API's certificate; "+
		"it makes https:// the default scheme; also DMUTEX_API_CA_FILE (default: the CAs of the system)")
	Group(flags, AgentGroup, "api", agent.TokenFileFlag, agent.CAFileFlag)
}

// Complete takes the values that no flag has set from the environment, validates them, and looks up
// the agents.
func (a *Agent) Complete() error {
	a.Addr = cmp.Or(a.Addr, os.Getenv(agent.Variable("api")))
	if err := a.loadCredentials(); err != nil {
		return exit.Usagef("%w", err)
	}
	ips, err := a.Client().Resolve(context.Background())
	switch _, unresolved := errors.AsType[*client.UnreachableError](err); {
	case unresolved:
		return exit.FromAgent(err)
	case err != nil:
		return exit.Usagef("--api: %w", err)
	case a.token == "" && !slices.ContainsFunc(ips, netip.Addr.IsLoopback):
		return exit.Usagef("--api %s is not a loopback address like %s, "+
			"so the API needs an API token: pass one with --%s or in %s",
			a.Addr, access.DefaultPort, agent.TokenFileFlag, agent.TokenVariable)
	}
	return nil
}

// loadCredentials reads the API token and the CA. If the file lists several tokens, as an agent's
// file may, the first one applies.
func (a *Agent) loadCredentials() error {
	if a.client != nil { // The client follows the files from now on.
		return nil
	}
	a.TokenFile = cmp.Or(a.TokenFile, os.Getenv(agent.Variable(agent.TokenFileFlag)))
	tokens, err := agent.LoadTokens(a.TokenFile)
	if err != nil {
		return err
	}
	a.token = cmp.Or(tokens...)
	a.CAFile = cmp.Or(a.CAFile, os.Getenv(agent.Variable(agent.CAFileFlag)))
	return a.LoadCA()
}

// LoadCA sets the TLS configuration if there is a CAFile. It reads that file unless its content is
// known.
func (a *Agent) LoadCA() (err error) {
	if a.CAFile == "" {
		return nil
	}
	if len(a.CA) == 0 {
		if a.CA, err = mtls.ReadFile(a.CAFile); err != nil {
			return fmt.Errorf("--%s: %w", agent.CAFileFlag, err)
		}
	}
	roots, err := access.ParseCAs(a.CAFile, a.CA)
	if err != nil {
		return fmt.Errorf("--%s: %w: name the file of the CA, such as ca.crt", agent.CAFileFlag, err)
	}
	a.TLS = &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
	return nil
}

// Client returns the client of the agents.
func (a *Agent) Client() *client.Client {
	if a.client == nil {
		host := agent.OrLocal(a.Host)
		dial := host.Dial
		if a.Addr == "" && host.HasSockets() {
			dial = nil // With Dial, the default would be the port.
		}
		a.client = client.New(client.Config{
			Addr:      a.Addr,
			TLS:       a.TLS,
			CAFile:    a.CAFile,
			Token:     a.token,
			TokenFile: a.TokenFile,
			Dial:      dial,
			IsOwnIP:   host.IsOwnIP,
			Clock:     host.Now,
			BootID:    host.BootID(),
		})
	}
	return a.client
}
