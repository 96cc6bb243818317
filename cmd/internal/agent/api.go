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
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/transport/advice"
)

const (
	// TokenFileFlag is the flag that names the file with the API token.
	TokenFileFlag = "api-token-file"
	// TokenVariable is the environment variable that holds the API token itself. There is no such
	// flag, because all users of a machine can see the arguments of a process.
	TokenVariable = EnvPrefix + "API_TOKEN"
)

// LoadToken returns the API token in a file. If file is empty, it returns the token in
// [TokenVariable], or "" if there is none.
func LoadToken(file string) (string, error) {
	if file != "" {
		token, err := keygen.ReadToken(file)
		if err != nil {
			err = fmt.Errorf("--%s: %w", TokenFileFlag, err)
		}
		return token, err
	}
	if os.Getenv(TokenVariable) == "" {
		return "", nil
	}
	// A variable that is filled from a file, such as a Kubernetes secret, includes the final
	// newline.
	token := strings.TrimSpace(os.Getenv(TokenVariable))
	if err := keygen.CheckToken(token); err != nil {
		return "", fmt.Errorf("%s: %w", TokenVariable, err)
	}
	return token, nil
}

// ResolveAPI resolves the value of --api, and may block while it looks up a host name. Without a
// token it accepts only loopback addresses. The error is a [*ConfigError], unless this process
// lacked the resources for the lookup.
func ResolveAPI(addr string, hasToken bool) (*net.TCPAddr, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || strings.Contains(addr, "/") {
		return nil, &ConfigError{fmt.Errorf("--api %q: write the address as host:port, without http://, like %s", addr, client.DefaultAddr)}
	}
	resolved, err := net.ResolveTCPAddr("tcp", addr)
	switch lookup, isLookup := errors.AsType[*net.DNSError](err); {
	case advice.For(err) != "":
		return nil, fmt.Errorf("--api %q: %w", addr, err)
	case isLookup && lookup.Name == host:
		return nil, &ConfigError{fmt.Errorf("--api %q: cannot resolve %s: %w; use an IP address, like %s", addr, host, err, client.DefaultAddr)}
	case err != nil:
		return nil, &ConfigError{fmt.Errorf("--api %q: %w; write the address as host:port, like %s", addr, err, client.DefaultAddr)}
	case !resolved.IP.IsLoopback() && !hasToken:
		return nil, &ConfigError{fmt.Errorf("--api %s is not a loopback address like %s, so the API needs a token: "+
			`create one with "dmutex keygen --out FILE" and pass it with --%s`, addr, client.DefaultAddr, TokenFileFlag)}
	}
	return resolved, nil
}

// completeAPI loads the API token, and validates the address of the API.
func (c *config) completeAPI(ctx context.Context) error {
	token, tokenErr := LoadToken(c.tokenFile)
	c.token = token
	_, addrErr := ResolveAPI(c.savedAPI(ctx), token != "" || tokenErr != nil) // An invalid token is not also reported as missing.
	return errors.Join(c.withSources(tokenErr, TokenFileFlag), c.withSources(addrErr, "api"))
}

// listenAPI opens the port of the API. It waits for a slow name server only if the IP address that
// the previous agent saved cannot be used.
func (c *config) listenAPI(ctx context.Context) (*net.TCPListener, error) {
	if saved := c.savedAPI(ctx); saved != c.api {
		if listener, err := c.listenAt(saved); err == nil {
			return listener, nil
		}
	}
	return c.listenAt(c.api)
}

func (c *config) listenAt(addr string) (*net.TCPListener, error) {
	resolved, err := ResolveAPI(addr, c.token != "")
	if err != nil {
		return nil, err
	}
	listener, err := net.ListenTCP("tcp", resolved)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("the API address %s is taken, perhaps by another agent: stop that process, or choose another address with --api", addr)
	case err != nil:
		return nil, fmt.Errorf("cannot listen on the API address %s: %w", addr, err)
	}
	return listener, nil
}

// dialAddr returns the address at which a program on this machine reaches a listener.
func dialAddr(addr net.Addr) string {
	host, port, err := net.SplitHostPort(addr.String())
	if err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return addr.String()
}
