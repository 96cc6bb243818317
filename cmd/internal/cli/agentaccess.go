package cli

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
	"github.com/treequorum/dmutex/dmutex/x/access"
	"github.com/treequorum/dmutex/dmutex/x/client"
	"github.com/treequorum/dmutex/transport/mtls"
)

// apiAccess holds the addresses and the credentials with which a command reaches its agents.
type apiAccess struct {
	host      agent.Host // The local machine if it is nil.
	addr      string
	tokenFile string
	caFile    string
	token     string
	ca        []byte      // The content of caFile.
	tls       *tls.Config // The configuration that trusts caFile, or nil without that file.

	shared *client.Client // All requests use this client, because it remembers IP addresses and tokens.
}

// define adds the flags.
func (a *apiAccess) define(flags *pflag.FlagSet, host agent.Host) {
	a.host = host
	flags.StringVar(&a.addr, "api", "", "the agent's `HOST:PORT` (default "+client.DefaultAddr+"); "+
		"https://HOST:PORT selects TLS; separate several agents by commas; also DMUTEX_API")
	flags.StringVar(&a.tokenFile, agent.TokenFileFlag, "",
		"`FILE` with an API token; also DMUTEX_API_TOKEN_FILE, or the API token itself in "+agent.TokenVariable)
	flags.StringVar(&a.caFile, agent.CAFileFlag, "", "`FILE` with the CA of the API's certificate; "+
		"it makes https:// the default scheme; also DMUTEX_API_CA_FILE (default: the CAs of the system)")
	addFlagGroup(flags, agentGroup, "api", agent.TokenFileFlag, agent.CAFileFlag)
}

// complete takes the values that no flag has set from the environment, validates them, and looks up
// the agents.
func (a *apiAccess) complete() error {
	a.addr = cmp.Or(a.addr, os.Getenv(agent.Variable("api")), client.DefaultAddr)
	if err := a.loadCredentials(); err != nil {
		return usageErrorf("%w", err)
	}
	ips, err := a.client().Resolve(context.Background())
	switch _, unresolved := errors.AsType[*client.UnreachableError](err); {
	case unresolved:
		return agentError(err)
	case err != nil:
		return usageErrorf("--api: %w", err)
	case a.token == "" && !slices.ContainsFunc(ips, netip.Addr.IsLoopback):
		return usageErrorf(
			"--api %s is not a loopback address like %s, so the API needs an API token: pass one with --%s",
			a.addr, client.DefaultAddr, agent.TokenFileFlag)
	}
	return nil
}

// loadCredentials reads the API token and the CA. If the file lists several tokens, as an agent's
// file may, the first one applies.
func (a *apiAccess) loadCredentials() error {
	if a.shared != nil { // The client follows the files from now on.
		return nil
	}
	a.tokenFile = cmp.Or(a.tokenFile, os.Getenv(agent.Variable(agent.TokenFileFlag)))
	tokens, err := agent.LoadTokens(a.tokenFile)
	if err != nil {
		return err
	}
	a.token = cmp.Or(tokens...)
	a.caFile = cmp.Or(a.caFile, os.Getenv(agent.Variable(agent.CAFileFlag)))
	return a.loadCA()
}

// loadCA sets the TLS configuration if there is a caFile. It reads that file unless its content is
// known.
func (a *apiAccess) loadCA() (err error) {
	if a.caFile == "" {
		return nil
	}
	if len(a.ca) == 0 {
		if a.ca, err = mtls.ReadFile(a.caFile); err != nil {
			return fmt.Errorf("--%s: %w", agent.CAFileFlag, err)
		}
	}
	roots, err := access.ParseCAs(a.caFile, a.ca)
	if err != nil {
		return fmt.Errorf("--%s: %w: name the file of the CA, such as ca.crt", agent.CAFileFlag, err)
	}
	a.tls = &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
	return nil
}

// client returns the client of the agents.
func (a *apiAccess) client() *client.Client {
	if a.shared == nil {
		host := agent.OrLocal(a.host)
		a.shared = client.New(client.Config{
			Addr:      a.addr,
			TLS:       a.tls,
			CAFile:    a.caFile,
			Token:     a.token,
			TokenFile: a.tokenFile,
			Dial:      host.Dial,
			IsOwnIP:   host.IsOwnIP,
			Clock:     host.Now,
			BootID:    host.BootID(),
		})
	}
	return a.shared
}
