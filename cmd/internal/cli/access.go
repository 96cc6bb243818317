package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/transport/advice"
)

// tokenVariable holds the token of the API itself. There is no flag for it: flags
// are seen by all users of a machine.
const tokenVariable = envPrefix + "API_TOKEN"

// tokenFileSetting names the setting, and the flag of lock.
const tokenFileSetting = "api-token-file"

// apiAccess is where a command finds its agent, and what it shows there.
type apiAccess struct {
	addr      string
	resolved  string // The IP address and port of addr, or empty.
	tokenFile string
	token     string // empty: none

	shared *client.Client // All requests use this client, because it remembers the agent's IP address.
}

// define adds the flags.
func (a *apiAccess) define(flags *pflag.FlagSet) {
	flags.StringVar(&a.addr, "api", "", "address of the agent's HTTP API; also DMUTEX_API; default "+defaultAPI)
	flags.StringVar(&a.tokenFile, tokenFileSetting, "",
		"file with the token that the agent wants; also DMUTEX_API_TOKEN_FILE, or the token itself in "+tokenVariable)
}

// complete takes what the flags do not give from the environment, and checks all.
func (a *apiAccess) complete(getenv func(string) string) (err error) {
	a.addr = cmp.Or(a.addr, getenv(envPrefix+"API"), defaultAPI)
	a.tokenFile = cmp.Or(a.tokenFile, getenv(variableOf(tokenFileSetting)))
	if a.token, err = apiToken(a.tokenFile, getenv); err != nil {
		return usageErrorf("%w", err)
	}
	resolved, loopback, err := apiAddress(a.addr, a.token != "")
	if err == nil && !loopback { // A dial of localhost has to try both 127.0.0.1 and ::1.
		a.resolved = resolved.String()
	}
	return err
}

// apiToken returns the token in a file, or without a file that of the environment;
// empty when there is none.
func apiToken(file string, getenv func(string) string) (string, error) {
	if file != "" {
		token, err := keygen.ReadToken(file)
		if err != nil {
			err = fmt.Errorf("--%s: %w", tokenFileSetting, err)
		}
		return token, err
	}
	if getenv(tokenVariable) == "" {
		return "", nil
	}
	// A variable that is filled from a file, such as a Kubernetes secret, includes the final
	// newline.
	token := strings.TrimSpace(getenv(tokenVariable))
	if err := keygen.CheckToken(token); err != nil {
		return "", fmt.Errorf("%s: %w", tokenVariable, err)
	}
	return token, nil
}

// apiAddress reads the value of --api. One that other machines reach needs a token.
func apiAddress(addr string, token bool) (resolved *net.TCPAddr, loopback bool, err error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || strings.Contains(addr, "/") {
		return nil, false, usageErrorf("--api %q: --api is host:port, without http://, like %s", addr, defaultAPI)
	}
	resolved, err = net.ResolveTCPAddr("tcp", addr)
	if advice.For(err) != "" {
		return nil, false, fmt.Errorf("--api %q: %w", addr, err)
	}
	if lookUp, ok := errors.AsType[*net.DNSError](err); ok && lookUp.Name == host {
		return nil, false, usageErrorf("--api %q: the host %s cannot be looked up: %w; give an IP address, like %s", addr, host, err, defaultAPI)
	}
	if err != nil {
		return nil, false, usageErrorf("--api %q: %w; write it as host:port, like %s", addr, err, defaultAPI)
	}
	loopback = host != "" && resolved.IP.IsLoopback()
	if !loopback && !token {
		return nil, false, usageErrorf("--api %s is not a loopback address, like %s: the API lets whoever reaches it take and release locks, "+
			"so it is for this machine only, or wants a token: make one with dmutex keygen --out FILE and give it with --%s",
			addr, defaultAPI, tokenFileSetting)
	}
	return resolved, loopback, nil
}

// listenAPI opens the API's port.
func listenAPI(addr string, token bool) (listener net.Listener, loopback bool, err error) {
	resolved, loopback, err := apiAddress(addr, token)
	if err != nil {
		return nil, false, err
	}
	listener, err = net.ListenTCP("tcp", resolved)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, false, &exitError{status: exitFailure, err: fmt.Errorf(
			"the API address %s is taken, perhaps by another agent: stop it, or choose another address with --api", addr)}
	case err != nil:
		return nil, false, &exitError{status: exitFailure, err: fmt.Errorf("cannot listen on the API address %s: %w", addr, err)}
	}
	return listener, loopback, nil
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
