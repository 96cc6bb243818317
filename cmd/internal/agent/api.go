package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/dmutex/x/apitoken"
	"github.com/treequorum/dmutex/dmutex/x/client"
	"github.com/treequorum/dmutex/dmutex/x/server"
	"github.com/treequorum/dmutex/transport/x/advice"
)

const (
	// TokenFileFlag is the flag that names the file with the API token.
	TokenFileFlag = "api-token-file"
	// TokenVariable is the environment variable that holds the API token itself. There is no such
	// flag, because all users of a machine can see the arguments of a process.
	TokenVariable = EnvPrefix + "API_TOKEN"
)

// LoadTokens returns the API tokens in a file. If file is empty, it returns the tokens in
// [TokenVariable], or nil if that is not set.
func LoadTokens(file string) ([]string, error) {
	if file != "" {
		tokens, err := keygen.ReadTokens(file)
		if err != nil {
			err = fmt.Errorf("--%s: %w", TokenFileFlag, err)
		}
		return tokens, err
	}
	text := os.Getenv(TokenVariable)
	if text == "" {
		return nil, nil
	}
	tokens, err := apitoken.ParseList(text)
	if err != nil {
		err = fmt.Errorf("%s: %w", TokenVariable, err)
	}
	return tokens, err
}

// resolveAPI resolves the agent's setting --api, and may block while it looks up a host name.
// Without a token it accepts only loopback addresses. The error is a [*ConfigError], unless this
// process lacked the resources for the lookup.
func resolveAPI(addr string, hasToken bool) (*net.TCPAddr, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || strings.ContainsAny(addr, "/,") {
		return nil, configErrorf("--api %q: an agent listens on one address: "+
			"write it as host:port, without http:// or https://, like %s", addr, client.DefaultAddr)
	}
	resolved, err := net.ResolveTCPAddr("tcp", addr)
	switch lookup, isLookup := errors.AsType[*net.DNSError](err); {
	case advice.For(err) != "":
		return nil, fmt.Errorf("--api %q: %w", addr, err)
	case isLookup && lookup.Name == host:
		return nil, configErrorf("--api %q: cannot resolve %s: %w; use an IP address, like %s",
			addr, host, err, client.DefaultAddr)
	case err != nil:
		return nil, configErrorf("--api %q: %w; write the address as host:port, like %s", addr, err, client.DefaultAddr)
	case !resolved.IP.IsLoopback() && !hasToken:
		return nil, configErrorf("--api %s is not a loopback address like %s, so the API needs an API token: "+
			`create one with "dmutex keygen --out FILE" and pass it with --%s`, addr, client.DefaultAddr, TokenFileFlag)
	}
	return resolved, nil
}

// completeAPI loads the tokens and the certificate of the API, and validates its addresses.
func (c *config) completeAPI(ctx context.Context) error {
	var tokenErr error
	c.tokens, tokenErr = LoadTokens(c.tokenFile)
	if text, isSet := os.LookupEnv(TokenVariable); isSet && text+c.tokenFile == "" {
		tokenErr = errors.New(TokenVariable + " is empty: set it to an API token, or unset it")
	}
	// An invalid token is not also reported as missing.
	_, addrErr := resolveAPI(c.savedAPI(ctx), c.tokens != nil || tokenErr != nil)
	_, monitoringErr := c.monitoringAddr()
	return errors.Join(c.withSources(tokenErr, TokenFileFlag), c.withSources(addrErr, "api"), monitoringErr,
		c.withSources(c.loadAPICertificate(), certFileFlag, keyFileFlag))
}

// listenAPI opens the port of the API. It waits for a slow name server only if the IP address that
// the previous agent saved cannot be used.
func (c *config) listenAPI(ctx context.Context) (net.Listener, error) {
	if saved := c.savedAPI(ctx); saved != c.api {
		if listener, err := c.listenAt(saved); err == nil {
			return listener, nil
		}
	}
	return c.listenAt(c.api)
}

func (c *config) listenAt(addr string) (net.Listener, error) {
	resolved, err := resolveAPI(addr, c.tokens != nil)
	if err != nil {
		return nil, err
	}
	listener, err := c.Host.Listen("tcp", resolved.String())
	switch {
	case advice.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("the API address %s is taken, perhaps by another agent: "+
			"stop that process, or choose another address with --api", addr)
	case err != nil:
		return nil, fmt.Errorf("cannot listen on the API address %s: %w", addr, err)
	}
	return listener, nil
}

// pageURL returns the URL of the status page for a program on this machine.
func (a *agent) pageURL() string {
	scheme := "http://"
	if a.config.apiCert != nil {
		scheme = "https://"
	}
	return scheme + dialAddr(a.listener.Addr()) + server.PagePath
}

// dialAddr returns the address at which a program on this machine reaches a listener.
func dialAddr(addr net.Addr) string {
	host, port, err := net.SplitHostPort(addr.String())
	if err == nil && isWildcard(host) {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return addr.String()
}

// isWildcard reports whether a listener on this host accepts connections on all interfaces.
func isWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }
