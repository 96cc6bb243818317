package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/server"
	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/dmutex/x/problem"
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
	tokens, err := access.ParseTokens(text)
	if err != nil {
		err = fmt.Errorf("%s: %w", TokenVariable, err)
	}
	return tokens, err
}

// parseEndpoints sets c.endpoints.
func (c *config) parseEndpoints() (err error) {
	switch {
	case c.api != "":
		if c.endpoints, err = access.ParseEndpoints(c.api); err != nil {
			return fmt.Errorf("--api: %w", err)
		}
	case !c.options.Host.HasSockets():
		c.endpoints.Port = access.DefaultPort
	case c.options.Dev: // Unlike a real agent, it does not create the machine's directory.
		c.endpoints = access.Endpoints{Socket: access.DefaultSocket(), Port: access.DefaultPort}
	default:
		c.endpoints = access.DefaultEndpoints()
	}
	return nil
}

// checkDevSocket keeps --dev from becoming the machine's agent by accident. The jobs of the machine
// would then run although other hosts hold their locks.
func (c *config) checkDevSocket() error {
	if !c.options.Dev || c.endpoints.Socket != access.SystemSocket {
		return nil
	}
	if c.options.Flags.Changed("api") && access.HasSystemDir() { // This is a sidecar for development.
		return nil
	}
	return fmt.Errorf(`%s is reserved for this machine's real agent: run "export DMUTEX_API=$HOME/dmutex.sock" `+
		"for --dev and its callers, or remove %s if the machine has no agent", access.SystemSocket, access.SystemDir)
}

// resolveAPI resolves the port of the setting --api, and may block while it looks up a host name.
// Without a token it accepts only loopback addresses. The error is a [*ConfigError], unless this
// process lacked the resources for the lookup.
func resolveAPI(addr string, hasToken bool) (*net.TCPAddr, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, configErrorf("--api %q: write the absolute path of a socket, or a host:port like %s",
			addr, access.DefaultPort)
	}
	resolved, err := net.ResolveTCPAddr("tcp", addr)
	switch lookup, isLookup := errors.AsType[*net.DNSError](err); {
	case advice.For(err) != "":
		return nil, fmt.Errorf("--api %q: %w", addr, err)
	case isLookup && lookup.Name == host:
		return nil, configErrorf("--api %q: cannot resolve %s: %w; use an IP address, like %s",
			addr, host, err, access.DefaultPort)
	case err != nil:
		return nil, configErrorf("--api %q: %w; write the address as host:port, like %s", addr, err, access.DefaultPort)
	case !resolved.IP.IsLoopback() && !hasToken:
		return nil, configErrorf("--api %s is not a loopback address like %s, so the API needs an API token: "+
			`create one with "dmutex keygen --out FILE" and pass it with --%s`, addr, access.DefaultPort, TokenFileFlag)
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
	addrErr := c.checkDevSocket()
	if addrErr == nil && c.endpoints.Port != "" {
		// An invalid token is not also reported as missing.
		c.port, addrErr = resolveAPI(c.savedAPI(ctx), c.tokens != nil || tokenErr != nil)
	}
	_, monitoringErr := c.monitoringAddr()
	return errors.Join(c.withSources(tokenErr, TokenFileFlag), c.withSources(addrErr, "api"), monitoringErr,
		c.withSources(c.loadAPICertificate(), certFileFlag, keyFileFlag))
}

// listenAPI opens the socket and the port of the API.
func (c *config) listenAPI(ctx context.Context) (*server.Listeners, error) {
	listeners, err := server.Listen(c.endpoints, func() (net.Listener, error) { return c.listenPort(ctx) })
	if advice.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("the API address %s is taken, perhaps by another agent: "+
			"stop that process, or choose another address with --api", c.endpoints.Port)
	}
	if err == nil && listeners.Port != nil {
		c.port = listeners.Port.Addr().(*net.TCPAddr)
	}
	return listeners, err
}

// listenPort opens the port of the API. It waits for a slow name server only if the IP address that
// the previous agent saved cannot be used.
func (c *config) listenPort(ctx context.Context) (net.Listener, error) {
	if saved := c.savedAPI(ctx); saved != c.endpoints.Port {
		if listener, err := c.listenAt(saved); err == nil {
			return listener, nil
		}
	}
	return c.listenAt(c.endpoints.Port)
}

func (c *config) listenAt(addr string) (net.Listener, error) {
	resolved, err := resolveAPI(addr, c.tokens != nil)
	if err != nil {
		return nil, err
	}
	listener, err := c.options.Host.Listen("tcp", resolved.String())
	if err != nil {
		return nil, fmt.Errorf("cannot listen on the API address %s: %w", addr, err)
	}
	return listener, nil
}

// isExposed reports whether other machines can reach the API.
func (c *config) isExposed() bool { return c.port != nil && !c.port.IP.IsLoopback() }

// lacksSocket reports whether the local users can defeat a cluster that has credentials. A port is
// safe only if API tokens identify the callers, and TLS identifies the agent.
func (c *config) lacksSocket() bool {
	isSecured := c.keysDir != "" || c.hasSecret
	isProtected := c.apiCert != nil && c.tokens != nil
	return isSecured && c.options.Host.HasSockets() && c.endpoints.Socket == "" && !isProtected
}

// usesOwnSocket reports whether a real agent has the default socket of its user, and not that of
// the machine.
func (c *config) usesOwnSocket() bool {
	return !c.options.Dev && c.api == "" && c.options.Host.HasSockets() && c.endpoints.Socket != access.SystemSocket
}

// socketWarnings returns what --check reports about the socket. A path that this user cannot use is
// no error, because the agent may have another user.
func (c *config) socketWarnings() []string {
	switch {
	case c.lacksSocket():
		return []string{problem.New(problem.NoSocket, c.endpoints.WithSystemSocket().String()).String()}
	case c.endpoints.Socket == "":
		return nil
	}
	if err := access.CheckSocket(c.endpoints.Socket); err != nil {
		return []string{"an agent of this user could not listen on " + c.endpoints.Socket + ": " + err.Error()}
	}
	return nil
}

// apiFields returns the addresses of the API and of the status page, for the log.
func (c *config) apiFields() logrus.Fields {
	if c.port == nil {
		return logrus.Fields{logging.APIKey: c.endpoints.Socket}
	}
	scheme := "http://"
	if c.apiCert != nil {
		scheme = "https://"
	}
	return logrus.Fields{
		logging.APIKey:  access.Endpoints{Socket: c.endpoints.Socket, Port: c.port.String()}.String(),
		logging.PageKey: scheme + dialAddr(c.port) + server.PagePath,
	}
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
