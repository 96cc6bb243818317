package client

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// maxTokens is the number of API tokens that a client remembers. During a rotation, an agent may
	// accept only a previous token, and the file may contain an incomplete one.
	maxTokens = 4
	// maxTokenAge is the time after which a request causes the token file to be read again.
	maxTokenAge = time.Second
	// rotationPatience is how long rejected credentials count as a rotation in progress. Kubernetes
	// takes up to 90 seconds to update a file.
	rotationPatience = 5 * time.Minute
	// maxFileBytes limits what is read of a token file or a CA file.
	maxFileBytes = 1 << 20
)

// credentials follows the files of the API token and of the CAs. If a file is missing or invalid,
// its previous content remains in use. It is safe for concurrent use.
type credentials struct {
	tokenFile, caFile string

	mu      sync.Mutex
	tokens  []string       // The tokens in the order of their use. The slice is replaced, never modified.
	roots   *x509.CertPool // The CAs, or nil if there are none yet.
	reading chan struct{}  // Closed when the running read of tokenFile ends, or nil if none is running.
	readAt  time.Time      // The end of the last read of tokenFile.
	readErr error          // The outcome of the last read of tokenFile.

	accepted      *string   // The token that an agent has accepted last, or nil.
	rejectedSince time.Time // The time of the first rejection after that, or zero.
}

func newCredentials(cfg *Config) *credentials {
	c := &credentials{tokenFile: cfg.TokenFile, caFile: cfg.CAFile}
	if cfg.Token != "" || cfg.TokenFile == "" {
		c.tokens = []string{cfg.Token}
	}
	if cfg.TLS != nil {
		c.roots = cfg.TLS.RootCAs
	}
	return c
}

// authenticate calls send with one token after another, until the agent accepts a token. That is
// safe for every call, because a request with a rejected token has no effect.
func (c *credentials) authenticate(ctx context.Context, send func(token string) error) error {
	tokens, err := c.currentTokens(ctx, false)
	if err != nil {
		return err
	}
	token := tokens[0]
	if err = send(token); CodeOf(err) == CodeUnauthorized {
		tokens, _ = c.currentTokens(ctx, true) // There is no error, because a token is known.
		others := slices.DeleteFunc(slices.Clone(tokens), func(t string) bool { return t == token })
		for i := 0; i < len(others) && CodeOf(err) == CodeUnauthorized; i++ {
			token = others[i]
			err = send(token)
		}
	}
	responded := err == nil || CodeOf(err) != ""
	if responded && CodeOf(err) != CodeUnauthorized {
		c.accept(token, token != tokens[0])
	}
	return err
}

// accept records that an agent has accepted a token. If prefer is set, the next request uses it.
func (c *credentials) accept(token string, prefer bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.accepted = &token
	c.rejectedSince = time.Time{}
	if prefer {
		c.prefer(token)
	}
}

// acceptedToken returns the token that an agent has accepted last. The client must have a lease.
func (c *credentials) acceptedToken() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return *c.accepted
}

// prefer makes a token the first one. The caller must hold c.mu.
func (c *credentials) prefer(token string) {
	others := slices.DeleteFunc(slices.Clone(c.tokens), func(t string) bool { return t == token })
	c.tokens = append([]string{token}, others[:min(len(others), maxTokens-1)]...)
}

// currentTokens returns at least one token. It waits for a read of the file only if fresh is set or
// no token is known, so that a slow disk cannot delay the renewal of a lease.
func (c *credentials) currentTokens(ctx context.Context, fresh bool) ([]string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	mustWait := fresh || len(c.tokens) == 0
	isDue := mustWait || time.Since(c.readAt) >= maxTokenAge
	if c.tokenFile != "" && c.reading == nil && isDue {
		c.reading = make(chan struct{})
		go c.readToken()
	}
	if done := c.reading; done != nil && mustWait {
		c.mu.Unlock()
		select {
		case <-done:
		case <-ctx.Done():
		}
		c.mu.Lock()
	}
	if len(c.tokens) == 0 {
		return nil, fmt.Errorf("cannot read the API token in Config.TokenFile: %w", errors.Join(c.readErr, context.Cause(ctx)))
	}
	return c.tokens, nil
}

// readToken reads the token file. If its token is new, the next request uses it.
func (c *credentials) readToken() {
	token, err := firstToken(c.tokenFile)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil && !slices.Contains(c.tokens, token) {
		c.prefer(token)
	}
	close(c.reading)
	c.reading = nil
	c.readAt = time.Now()
	c.readErr = err
}

// firstToken returns the first line of a file that is neither empty nor a comment.
func firstToken(path string) (string, error) {
	text, err := readRegularFile(path)
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(text)) {
		switch token := strings.TrimSpace(line); {
		case token == "" || strings.HasPrefix(token, "#"):
		case strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
			return "", fmt.Errorf("the token in %s is not printable ASCII: create one with dmutex keygen", path)
		default:
			return token, nil
		}
	}
	return "", fmt.Errorf("%s has no token: create one with dmutex keygen", path)
}

// currentRoots returns the CAs for a new connection, or nil for those of the system.
func (c *credentials) currentRoots() (*x509.CertPool, error) {
	if c.caFile == "" {
		return c.roots, nil // Without a file, the field never changes.
	}
	roots, err := readRoots(c.caFile)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil:
		c.roots = roots
	case c.roots == nil:
		return nil, &tlsError{err, "set Config.CAFile to the file of the CA, such as ca.crt"}
	}
	return c.roots, nil
}

// readRoots returns the certificates in a PEM file.
func readRoots(path string) (*x509.CertPool, error) {
	text, err := readRegularFile(path)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return nil, errors.New(path + " has no certificate in PEM")
	}
	return roots, nil
}

// readRegularFile returns the content of a regular file. It refuses other kinds of files, because a
// second read of a pipe could block forever.
func readRegularFile(path string) ([]byte, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // The file was only read.
	return io.ReadAll(io.LimitReader(file, maxFileBytes))
}

// isRotating reports whether err is a recent rejection of credentials that have worked before, and
// whose file may be about to change.
func (c *credentials) isRotating(err error) bool {
	tokenRejected := c.tokenFile != "" && CodeOf(err) == CodeUnauthorized
	certRejected := c.caFile != "" && errors.Is(err, ErrTLS)
	if !tokenRejected && !certRejected {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.rejectedSince.IsZero() {
		c.rejectedSince = time.Now()
	}
	return c.accepted != nil && time.Since(c.rejectedSince) < rotationPatience
}
