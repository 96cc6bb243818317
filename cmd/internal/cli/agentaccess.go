package cli

import (
	"cmp"
	"os"

	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/dmutex/client"
)

// apiAccess holds the address and the token with which a command reaches its agent.
type apiAccess struct {
	addr      string
	resolved  string // the IP address and port of addr, or empty
	tokenFile string
	token     string

	shared *client.Client // All requests use this client, because it remembers the agent's IP address.
}

// define adds the flags.
func (a *apiAccess) define(flags *pflag.FlagSet) {
	flags.StringVar(&a.addr, "api", "", "address of the agent's HTTP API; also DMUTEX_API; default "+client.DefaultAddr)
	flags.StringVar(&a.tokenFile, agent.TokenFileFlag, "",
		"file with the agent's API token; also DMUTEX_API_TOKEN_FILE, or the token itself in "+agent.TokenVariable)
}

// complete takes the values that no flag has set from the environment, and validates them.
func (a *apiAccess) complete() (err error) {
	a.addr = cmp.Or(a.addr, os.Getenv(agent.Variable("api")), client.DefaultAddr)
	a.tokenFile = cmp.Or(a.tokenFile, os.Getenv(agent.Variable(agent.TokenFileFlag)))
	if a.token, err = agent.LoadToken(a.tokenFile); err != nil {
		return usageErrorf("%w", err)
	}
	resolved, err := agent.ResolveAPI(a.addr, a.token != "")
	if err == nil && !resolved.IP.IsLoopback() { // A dial of localhost has to try both 127.0.0.1 and ::1.
		a.resolved = resolved.String()
	}
	return err
}

// client returns the client of the agent.
func (a *apiAccess) client() *client.Client {
	if a.shared == nil {
		a.shared = client.New(client.Config{
			Addr: a.addr, ResolvedAddr: a.resolved, Token: a.token, Clock: runner.Now, BootID: runner.BootID(),
		})
	}
	return a.shared
}
