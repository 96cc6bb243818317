package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync/atomic"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/cmd/internal/redis"
	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/logfield"
	"github.com/treequorum/dmutex/transport/mtls"
)

// redisSettings are those of the door for Redis clients.
type redisSettings struct {
	addr, passwordFile, certFile, keyFile string
}

// redisSecrets are what the door's files hold.
type redisSecrets struct {
	password string           // empty: none
	cert     *tls.Certificate // nil: no TLS
}

func (s redisSettings) check() error {
	if s.addr == "" {
		return nil
	}
	_, err := s.read()
	switch _, wrong := net.ResolveTCPAddr("tcp", s.addr); {
	case wrong != nil:
		return errors.Join(fmt.Errorf("--redis %q: %w; write it as host:port, like 127.0.0.1:6379", s.addr, wrong), err)
	case s.passwordFile == "" && !dmutex.IsLoopback(s.addr):
		return errors.Join(fmt.Errorf("--redis %s is not a loopback address, like 127.0.0.1:6379: whoever reaches it can take and release locks, "+
			"so make a password with dmutex keygen --out FILE, and give it with --redis-password-file", s.addr), err)
	}
	return err
}

func (s redisSettings) read() (*redisSecrets, error) {
	password, passwordErr := s.readPassword()
	cert, certErr := s.readCertificate()
	return &redisSecrets{password, cert}, errors.Join(passwordErr, certErr)
}

// readPassword takes a short one, too: clients come with the password that they have.
func (s redisSettings) readPassword() (string, error) {
	if s.passwordFile == "" {
		return "", nil
	}
	lines, err := readAgain(s.passwordFile, mtls.SecretLines)
	if err == nil && len(lines) != 1 {
		err = fmt.Errorf("%s must have one line, which does not begin with #", s.passwordFile)
	}
	if err != nil {
		return "", fmt.Errorf("--redis-password-file: %w", err)
	}
	return lines[0], nil
}

func (s redisSettings) readCertificate() (*tls.Certificate, error) {
	switch {
	case s.certFile == "" && s.keyFile == "":
		return nil, nil
	case s.certFile == "" || s.keyFile == "":
		return nil, errors.New("give both --redis-tls-cert and --redis-tls-key, or neither")
	}
	certText, certErr := readAgain(s.certFile, mtls.ReadFile)
	keyText, keyErr := readAgain(s.keyFile, mtls.ReadSecret)
	cert, err := tls.X509KeyPair(certText, keyText)
	if err == nil && len(cert.Leaf.DNSNames)+len(cert.Leaf.IPAddresses) == 0 {
		err = errors.New("the certificate names no host: use one for the name that clients dial, and not a member's")
	}
	if err = cmp.Or(certErr, keyErr, err); err != nil {
		return nil, fmt.Errorf("--redis-tls-cert and --redis-tls-key: %w", err)
	}
	return &cert, nil
}

// redisDoor is the open port, and the secrets that count now. Without the setting it has no listener.
type redisDoor struct {
	redisSettings
	listener net.Listener
	secrets  atomic.Pointer[redisSecrets]
}

// listen comes before the node starts, so that a port that is taken does not spoil a clean restart.
func (s redisSettings) listen() (d *redisDoor, err error) {
	if d = (&redisDoor{redisSettings: s}); s.addr == "" {
		return d, nil
	}
	if err := d.reload(); err != nil {
		return nil, usageErrorf("%w", err)
	}
	if d.listener, err = net.Listen("tcp", s.addr); err != nil {
		return nil, &exitError{status: exitFailure, err: fmt.Errorf("--redis: %w; if a Redis runs there, stop it or choose another port", err)}
	}
	if s.certFile != "" {
		current := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return d.secrets.Load().cert, nil }
		d.listener = tls.NewListener(d.listener, &tls.Config{GetCertificate: current})
	}
	return d, nil
}

func (d *redisDoor) hasSecrets() bool {
	return d.listener != nil && (d.passwordFile != "" || d.certFile != "")
}

func (d *redisDoor) reload() error {
	secrets, err := d.read()
	if err == nil {
		d.secrets.Store(secrets)
	}
	return err
}

// serve answers in the background until close.
func (d *redisDoor) serve(ctx context.Context, node *dmutex.Node, cfg *dmutex.Config, log logrus.FieldLogger) {
	if d.listener == nil {
		return
	}
	server := redis.NewServer(ctx, redis.Config{
		Node: node, TTL: cfg.LeaseTTL, Drift: cfg.MaxClockDrift, Clock: dmutex.BootNow, Machine: cmp.Or(runner.BootID(), node.Name()), Log: log,
		Password: func() string { return d.secrets.Load().password },
	})
	go server.Serve(context.WithoutCancel(ctx), d.listener)
	log = log.WithField(logfield.Addr, d.listener.Addr().String())
	log.Info("Redis clients can lock here")
	if d.certFile == "" && !dmutex.IsLoopback(d.addr) {
		log.Warn("other machines can reach the Redis door, and its password crosses the network as it is: set redis-tls-cert and redis-tls-key")
	}
}

func (d *redisDoor) close() {
	if d.listener != nil {
		_ = d.listener.Close()
	}
}
