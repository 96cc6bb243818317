package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
)

const (
	// maxTokens is the number of API tokens that a client remembers. During a rotation, an agent may
	// accept only a previous token, and the file may contain an incomplete one.
	maxTokens = 4
	// maxTokenBytes exceeds the length of every valid token. An agent would not read a request with
	// a much longer one.
	maxTokenBytes = 2 << 10
	// maxVerified limits the agents for which a client remembers the CAs.
	maxVerified = 16 * maxAgents
	// maxTokenAge is the time after which a request causes the token file to be read again.
	maxTokenAge = time.Second
	// rotationPatience is how long rejected credentials count as a rotation in progress. Kubernetes
	// takes up to 90 seconds to update a file.
	rotationPatience = 5 * time.Minute
	// maxFileBytes limits what is read of a token file or a CA file.
	maxFileBytes = 1 << 20
)

// credentials follows the files of the API token and of the CAs. The previous content of a file
// remains in use while the file is missing or invalid, and wherever the new content fails. It is
// safe for concurrent use.
type credentials struct {
	tokenFile, caFile string

	mu      sync.Mutex
	tokens  []knownToken  // The tokens in the order of their use. The slice is replaced, never modified.
	latest  string        // The token that tokenFile had last.
	reading chan struct{} // Closed when the running read of tokenFile ends, or nil if none is running.
	readAt  time.Time     // The end of the last read of tokenFile.
	readErr error         // The outcome of the last read of tokenFile.

	roots        *x509.CertPool            // The CAs that caFile had last, or nil if there are none yet.
	verified     map[string]*x509.CertPool // The CAs that have verified each agent last, by IP address and port.
	lastVerified *x509.CertPool            // The CAs that have verified any agent last, or Config.TLS.RootCAs.

	accepted      bool      // An agent has accepted a token.
	rejectedSince time.Time // The time of the first rejection since the last acceptance, or zero.
}

// knownToken is a token that the file has or had.
type knownToken struct {
	text   string
	worked bool // An agent has accepted the token.
}

func newCredentials(cfg *Config) *credentials {
	c := &credentials{
		tokenFile: anchored(cfg.TokenFile),
		caFile:    anchored(cfg.CAFile),
		latest:    cfg.Token,
		verified:  map[string]*x509.CertPool{},
	}
	if cfg.Token != "" || cfg.TokenFile == "" {
		c.tokens = []knownToken{{text: cfg.Token}}
	}
	if cfg.TLS != nil {
		c.roots = cfg.TLS.RootCAs
		c.lastVerified = c.roots
	}
	return c
}

// anchored returns a path that names the same file after the program has changed its directory. Unlike
// filepath.Abs, it keeps each "..", which may follow a link.
func anchored(path string) string {
	dir, err := os.Getwd()
	if err != nil || path == "" || filepath.IsAbs(path) {
		return path
	}
	return dir + string(filepath.Separator) + path
}

// rejectsToken reports whether a call has failed because its token is unknown or too weak.
func rejectsToken(err error) bool {
	return status.CodeOf(err) == status.CodeUnauthorized || status.CodeOf(err) == status.CodePermissionDenied
}

// authenticate calls send with one token after another, until the agent accepts a token. That is
// safe for every call, because a request with a rejected token has no effect. It waits for the file
// only after all known tokens have failed. If no token works, the error is that of the file's
// token.
func (c *credentials) authenticate(ctx context.Context, send func(token string) error) error {
	rejections := map[string]error{}
	var last error
	for _, fresh := range []bool{false, true} {
		tokens, err := c.currentTokens(ctx, fresh)
		if err != nil {
			return err
		}
		for _, token := range tokens {
			if rejections[token.text] != nil {
				continue
			}
			last = send(token.text)
			if rejectsToken(last) {
				rejections[token.text] = last
				continue
			}
			if last == nil || status.CodeOf(last) != "" {
				c.accept(token.text, len(rejections) > 0)
			}
			return last
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(rejections[c.latest], last)
}

// accept records that an agent has accepted a token. If prefer is set, the next request uses it.
func (c *credentials) accept(token string, prefer bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.accepted = true
	c.rejectedSince = time.Time{}
	switch i := c.indexOf(token); {
	case prefer || i < 0:
		c.prefer(knownToken{token, true})
	case !c.tokens[i].worked:
		c.tokens = slices.Clone(c.tokens)
		c.tokens[i].worked = true
	}
}

// indexOf returns the position of a token in c.tokens, or -1. The caller must hold c.mu.
func (c *credentials) indexOf(token string) int {
	return slices.IndexFunc(c.tokens, func(t knownToken) bool { return t.text == token })
}

// prefer makes a token the first one. If there are too many tokens, it forgets the last one that
// has never worked, or else the last one. The caller must hold c.mu.
func (c *credentials) prefer(token knownToken) {
	others := slices.DeleteFunc(slices.Clone(c.tokens), func(t knownToken) bool { return t.text == token.text })
	if len(others) == maxTokens {
		forget := len(others) - 1
		for i, t := range others {
			if !t.worked {
				forget = i
			}
		}
		others = slices.Delete(others, forget, forget+1)
	}
	c.tokens = append([]knownToken{token}, others...)
}

// currentTokens returns at least one token. It waits for a read of the file only if fresh is set or
// no token is known, so that a slow disk cannot delay the renewal of a lease.
func (c *credentials) currentTokens(ctx context.Context, fresh bool) ([]knownToken, error) {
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
		return nil, fmt.Errorf("%w: %w", ErrNoToken, errors.Join(c.readErr, context.Cause(ctx)))
	}
	return c.tokens, nil
}

// readToken reads the token file. If its token is new, the next request uses it.
func (c *credentials) readToken() {
	token, err := firstToken(c.tokenFile)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		c.latest = token
		if c.indexOf(token) < 0 {
			c.prefer(knownToken{text: token})
		}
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
	for _, token := range access.TokenLines(string(text)) {
		if len(token) > maxTokenBytes || strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
			return "", fmt.Errorf(
				"the API token in %s is too long or is not printable ASCII: create one with dmutex keygen", path)
		}
		return token, nil
	}
	return "", fmt.Errorf("%s has no API token: create one with dmutex keygen", path)
}

// verify calls handshake with the current CAs. If they reject the agent's certificate, it calls
// handshake again with the CAs that have verified that agent last. A removed CA is thus trusted
// until the agent has presented a certificate of a current one.
func (c *credentials) verify(ipPort string, handshake func(roots *x509.CertPool) error) error {
	roots, err := c.currentRoots()
	if err != nil {
		return err
	}
	err = handshake(roots)
	c.mu.Lock()
	previous := cmp.Or(c.verified[ipPort], c.lastVerified, roots)
	c.mu.Unlock()
	if errors.As(err, new(*tls.CertificateVerificationError)) && !previous.Equal(roots) {
		roots = previous
		err = handshake(roots)
	}
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.verified) == maxVerified {
		clear(c.verified)
	}
	c.verified[ipPort] = roots
	c.lastVerified = roots
	return nil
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
		return nil, &tlsError{err, caRemedy}
	}
	return c.roots, nil
}

// readRoots returns the certificates in a PEM file.
func readRoots(path string) (*x509.CertPool, error) {
	text, err := readRegularFile(path)
	if err != nil {
		return nil, err
	}
	return access.ParseCAs(path, text)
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
	tokenRejected := c.tokenFile != "" && status.CodeOf(err) == status.CodeUnauthorized
	certRejected := c.caFile != "" && errors.Is(err, ErrTLS)
	if !tokenRejected && !certRejected {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.rejectedSince.IsZero() {
		c.rejectedSince = time.Now()
	}
	return c.accepted && time.Since(c.rejectedSince) < rotationPatience
}
