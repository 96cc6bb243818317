package access

import (
	"errors"
	"fmt"
	"iter"
	"net/url"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/transport/mtls"
)

// An API token states what it permits, in one of three forms:
//
//	SECRET                the role admin, for all locks
//	ROLE:*:SECRET         a role, for all locks
//	ROLE:PREFIX:SECRET    a role, for the locks whose names begin with PREFIX
//
// PREFIX is percent-encoded. An agent compares the whole token with those in its list, so a caller
// that edits the role or the prefix has an unknown token. No form has exactly two parts, so a token
// that is cut off before its secret is invalid.

// MaxTokens is the number of tokens that an agent accepts at the same time.
const MaxTokens = 256

// allLocks stands in for the prefix of a token that has none.
const allLocks = "*"

// These are the limits on the length of a token's secret.
const (
	minSecretBytes = 16
	maxSecretBytes = 512
)

// Role is a level of permission. Each role includes the lower ones.
type Role int

// These are the roles.
const (
	RoleNone  Role = iota // The role of a caller without a valid token.
	RoleRead              // The role that can read the status, locks, values, jobs and metrics.
	RoleLock              // The role that can also acquire locks, and write values and job records.
	RoleAdmin             // The role that can also end the leases of other callers.
)

// RoleNames returns the names of the roles that a token can have, lowest first.
func RoleNames() []string { return []string{"read", "lock", "admin"} }

// String returns the name of the role.
func (r Role) String() string { return append([]string{"none"}, RoleNames()...)[r] }

// Scope is what a token permits. The zero value permits nothing.
type Scope struct {
	Role Role
	// Prefix limits the token to the locks whose names begin with it.
	Prefix string
}

// NewScope returns the scope with the named role and the prefix. Its error does not quote the
// arguments, because they may be parts of a secret.
func NewScope(role, prefix string) (Scope, error) {
	scope := Scope{Role: Role(slices.Index(RoleNames(), role) + 1), Prefix: prefix}
	switch {
	case scope.Role == RoleNone:
		return Scope{}, errors.New("the role must be read, lock or admin")
	case proxy.CheckName("prefix", prefix, 0, proxy.MaxNameBytes) != nil:
		return Scope{}, fmt.Errorf(
			"the prefix must be the beginning of a lock name: at most %d bytes of UTF-8 without control characters",
			proxy.MaxNameBytes)
	}
	return scope, nil
}

// Covers reports whether the name of a lock is within the prefix.
func (s Scope) Covers(name string) bool { return strings.HasPrefix(name, s.Prefix) }

// Token returns the token that has this scope and the given secret.
func (s Scope) Token(secret string) string {
	switch {
	case s.Prefix != "":
		readable := strings.NewReplacer("%2F", "/", "+", "%20")
		return s.Role.String() + ":" + readable.Replace(url.QueryEscape(s.Prefix)) + ":" + secret
	case s.Role != RoleAdmin:
		return s.Role.String() + ":" + allLocks + ":" + secret
	}
	return secret
}

// ParseToken returns the scope and the secret of a token. It fails if the token is malformed, is short
// enough to guess, or cannot be sent in an HTTP header. The error does not quote the token.
func ParseToken(token string) (scope Scope, secret string, err error) {
	const remedy = "create an API token with dmutex keygen"
	if i := strings.IndexFunc(token, func(c rune) bool { return c <= ' ' || c > '~' }); i >= 0 {
		return Scope{}, "", fmt.Errorf("character %d of the API token is not printable ASCII: %s", i+1, remedy)
	}
	parts := strings.Split(token, ":")
	if scope, err = parseScope(parts[:len(parts)-1]); err != nil {
		return Scope{}, "", fmt.Errorf("the API token is not SECRET, ROLE:*:SECRET or ROLE:PREFIX:SECRET: %w; %s",
			err, remedy)
	}
	secret = parts[len(parts)-1]
	if n := len(secret); n < minSecretBytes || n > maxSecretBytes {
		return Scope{}, "", fmt.Errorf("the API token's secret has %d characters, but needs %d to %d: %s",
			n, minSecretBytes, maxSecretBytes, remedy)
	}
	if mtls.IsPlaceholder(secret) {
		return Scope{}, "", errors.New("the API token looks like a template or a quoted string: pass the token itself")
	}
	return scope, secret, nil
}

// parseScope parses the parts of a token that precede its secret.
func parseScope(parts []string) (Scope, error) {
	switch len(parts) {
	case 0:
		return Scope{Role: RoleAdmin}, nil
	case 1:
		return Scope{}, errors.New("it has only one colon")
	case 2:
		if parts[1] == allLocks {
			return NewScope(parts[0], "")
		}
		// An empty prefix is probably an unset variable in a template, and would permit every lock.
		if prefix, err := url.PathUnescape(parts[1]); err == nil && prefix != "" {
			return NewScope(parts[0], prefix)
		}
		return Scope{}, errors.New("the prefix is empty or has an invalid escape; write % as %25")
	}
	return Scope{}, errors.New("it has too many colons; write a colon in the prefix as %3A")
}

// ParseTokens returns the tokens in a text, one on each line. It ignores empty lines and lines that
// start with #. The list must have 1 to [MaxTokens] tokens.
func ParseTokens(text string) ([]string, error) {
	return collectTokens("line", TokenLines(text))
}

// CheckTokens returns an error unless the tokens meet the conditions of [ParseTokens].
func CheckTokens(tokens []string) error {
	_, err := collectTokens("token", func(yield func(int, string) bool) {
		for i, token := range tokens {
			if !yield(i+1, token) {
				return
			}
		}
	})
	return err
}

// collectTokens validates numbered tokens. An error names its token by the unit and the number.
func collectTokens(unit string, numbered iter.Seq2[int, string]) ([]string, error) {
	var tokens []string
	scopes := make(map[string]Scope) // The key is the secret.
	for number, token := range numbered {
		scope, secret, err := ParseToken(token)
		if err != nil {
			return nil, fmt.Errorf("%s %d: %w", unit, number, err)
		}
		if other, seen := scopes[secret]; seen && other != scope {
			return nil, fmt.Errorf("%s %d: an earlier API token has the same secret, "+
				"so the holder of one could derive the other: create each API token with dmutex keygen", unit, number)
		}
		scopes[secret] = scope
		tokens = append(tokens, token)
	}
	if len(tokens) == 0 || len(tokens) > MaxTokens {
		return nil, fmt.Errorf("there are %d API tokens: list 1 to %d, as created by dmutex keygen",
			len(tokens), MaxTokens)
	}
	return tokens, nil
}
