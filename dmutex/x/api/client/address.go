package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/addrcache"
)

const (
	dialTimeout     = 5 * time.Second
	maxIdleConns    = 64
	idleConnTimeout = 30 * time.Second // The agent closes idle connections after a minute.
)

// address is one item of [Config.Addr]. Its host may be a name that stands for several agents.
type address struct {
	scheme     string // Either "http" or "https".
	hostPort   string // The host and the port, which may be the default of the scheme.
	host, port string
	authority  string        // The Host header. It has a port only if the item has one.
	prefix     string        // The escaped path under which a gateway serves the API, or "".
	socket     func() string // It returns the path of the socket, and is nil for a port.
	isName     bool          // The host is a name, which needs a lookup.
	tls        *tls.Config   // The configuration that verifies the certificate, or nil without TLS.
	creds      *credentials
	connect    func(ctx context.Context, network, addr string) (net.Conn, error)
	transport  *http.Transport
	renewals   *http.Transport // See [Client.transportFor].

	// The mutex of the agentList guards these fields.
	agents  []agent
	lookups addrcache.Lookups
}

// agent is one IP address and port of an address. A lease keeps its agent, so a later answer of the
// name server cannot redirect its calls.
type agent struct {
	address *address
	ip      netip.Addr // It is zero for a name that Config.DialNames leaves unresolved.
	ipPort  string
}

// String names the agent in an error.
func (a agent) String() string {
	switch {
	case a.address.isSocket():
		return a.address.socket()
	case a.address.isName:
		return a.address.hostPort + a.address.prefix + " (" + a.ip.String() + ")"
	}
	return a.address.hostPort + a.address.prefix
}

// parseAddresses parses [Config.Addr].
func parseAddresses(cfg *Config, creds *credentials) ([]*address, error) {
	if cfg.Addr == "" { // Each connection chooses the path, because the machine's agent may start later.
		return []*address{socketAddress(access.DefaultSocket, creds)}, nil
	}
	items := strings.Split(cfg.Addr, ",")
	if slices.ContainsFunc(items, hasUserInfo) { // The other errors quote the address.
		return nil, errors.New("the agent's address must not contain a user or a password: use an API token instead")
	}
	if len(items) > maxAgents {
		return nil, fmt.Errorf("there are too many addresses of agents: list at most %d", maxAgents)
	}
	var all []*address
	schemes := map[string]bool{}
	for _, item := range items {
		a, err := parseAddress(strings.TrimSpace(item), cfg, creds)
		if err != nil {
			return nil, err
		}
		if !a.isSocket() {
			schemes[a.scheme] = true
		}
		all = append(all, a)
	}
	if len(schemes) > 1 {
		return nil, fmt.Errorf("only some of the addresses %q use TLS, "+
			"so the API token would be sent unencrypted: write https:// before each one", cfg.Addr)
	}
	return all, nil
}

func hasUserInfo(item string) bool {
	return strings.Contains(item, "@") && !access.IsSocket(strings.TrimSpace(item))
}

func parseAddress(item string, cfg *Config, creds *credentials) (*address, error) {
	if !access.IsSocket(item) {
		return portAddress(item, cfg, creds)
	}
	path, err := access.ParseSocket(item)
	if err != nil {
		return nil, err
	}
	return socketAddress(func() string { return path }, creds), nil
}

// socketAddress returns the address of the agent at a socket.
func socketAddress(path func() string, creds *credentials) *address {
	a := &address{scheme: "http", hostPort: "localhost", authority: "localhost", socket: path, creds: creds}
	a.agents = []agent{{address: a, ip: netip.IPv6Loopback(), ipPort: a.hostPort}}
	a.transport, a.renewals = a.newTransport(), a.newTransport()
	return a
}

// parseURL parses an item that is not a socket. Only an item with a scheme may omit its port or
// have a path.
func parseURL(item, defaultScheme string) (*address, bool) {
	hasScheme := strings.Contains(item, "://")
	if !hasScheme {
		item = defaultScheme + "://" + item
	}
	scheme, rest, _ := strings.Cut(strings.TrimSuffix(item, "/"), "://")
	authority, path, hasPath := strings.Cut(rest, "/")
	defaultPort := map[string]string{"http": "80", "https": "443"}[scheme]
	host, port, err := net.SplitHostPort(authority)
	if err != nil && hasScheme && authority != "" {
		host, port, _ = net.SplitHostPort(authority + ":" + defaultPort) // After an error, the port is empty.
	}
	if host == "" {
		host = "0.0.0.0"
		authority = host + authority
	}
	a := &address{scheme: scheme, hostPort: net.JoinHostPort(host, port), host: host, port: port, authority: authority}
	if hasPath {
		a.prefix = "/" + path
	}
	_, portErr := strconv.ParseUint(port, 10, 16)
	_, pathErr := url.PathUnescape(path)
	wellFormed := cmp.Or(portErr, pathErr) == nil && !strings.ContainsAny(rest, "?# ")
	mayHavePath := hasScheme || !hasPath
	return a, wellFormed && mayHavePath && defaultPort != ""
}

// portAddress parses the address of agents at a TCP port.
func portAddress(item string, cfg *Config, creds *credentials) (*address, error) {
	defaultScheme := "http"
	if cfg.TLS != nil || cfg.CAFile != "" {
		defaultScheme = "https"
	}
	a, ok := parseURL(item, defaultScheme)
	if !ok {
		return nil, fmt.Errorf("the agent's address %q must have the form host:port or https://host[:port][/path], "+
			"or be the absolute path of a socket, like %s", item, access.SystemSocket)
	}
	isImplicit := a.scheme == "http" && !strings.Contains(item, "://")
	if isImplicit && cfg.Token+cfg.TokenFile != "" && !isLoopback(a.host) {
		return nil, fmt.Errorf("the API token would be sent unencrypted to %[1]s: write https://%[1]s, "+
			"or http://%[1]s if you trust that network and all users of that machine", a.hostPort)
	}
	a.creds = creds
	a.connect = cfg.Dial
	a.isName = true
	if ip, err := netip.ParseAddr(a.host); err == nil {
		a.agents = []agent{a.agentAt(ip)}
		a.isName = false
	} else if cfg.DialNames {
		a.agents = []agent{{address: a, ipPort: a.hostPort}}
		a.isName = false
	}
	if a.scheme == "https" {
		a.tls = cmp.Or(cfg.TLS.Clone(), &tls.Config{MinVersion: tls.VersionTLS12})
		a.tls.ServerName = cmp.Or(a.tls.ServerName, a.host)
		a.tls.NextProtos = []string{"http/1.1", wire.ClientProtocol} // The transport speaks only HTTP/1.1.
	}
	a.transport, a.renewals = a.newTransport(), a.newTransport()
	return a, nil
}

// isLoopback reports whether a host is an IP address that only reaches this machine. The name
// "localhost" is none, because any user can listen on those of its addresses that the agent does not use.
func isLoopback(host string) bool {
	ip, _ := netip.ParseAddr(host) // The zero value is neither kind.
	return ip.IsLoopback() || ip.IsUnspecified()
}

// newTransport returns a transport that ignores the proxy settings of the environment, because a
// lease needs one agent.
func (a *address) newTransport() *http.Transport {
	return &http.Transport{
		DialContext:         a.dial,
		DialTLSContext:      a.dial,
		DisableCompression:  true,
		MaxIdleConnsPerHost: maxIdleConns,
		IdleConnTimeout:     idleConnTimeout,
	}
}

func (a *address) isSocket() bool { return a.socket != nil }

func (a *address) agentAt(ip netip.Addr) agent {
	return agent{address: a, ip: ip.Unmap(), ipPort: net.JoinHostPort(ip.Unmap().String(), a.port)}
}

// dial connects to one agent of the address, and completes the TLS handshake if there is one.
func (a *address) dial(ctx context.Context, network, ipPort string) (conn net.Conn, err error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	switch {
	case a.isSocket():
		return access.DialSocket(ctx, a.socket())
	case a.tls == nil:
		return a.connect(ctx, network, ipPort)
	}
	err = a.creds.verify(ipPort, func(roots *x509.CertPool) (err error) {
		conn, err = a.dialTLS(ctx, network, ipPort, roots)
		return err
	})
	return conn, err
}

// dialTLS connects to an agent whose certificate one of the given CAs has signed.
func (a *address) dialTLS(ctx context.Context, network, ipPort string, roots *x509.CertPool) (net.Conn, error) {
	conn, err := a.connect(ctx, network, ipPort)
	if err != nil {
		return nil, err
	}
	config := a.tls.Clone()
	config.RootCAs = roots
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, explainHandshake(err)
	}
	return secure, nil
}
