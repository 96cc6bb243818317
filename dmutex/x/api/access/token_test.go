package access

import (
	"fmt"
	"strings"
	"testing"
)

const secret = "0123456789abcdef"

func TestTokenStatesItsScope(t *testing.T) {
	for token, want := range map[string]Scope{
		secret:                                 {RoleAdmin, ""},
		"read:*:" + secret:                     {RoleRead, ""},
		"lock:%2A:" + secret:                   {RoleLock, "*"},
		"lock:billing/:" + secret:              {RoleLock, "billing/"},
		"admin:a%3Ab%20%2B%25%C3%BC:" + secret: {RoleAdmin, "a:b +%ü"},
	} {
		if got, _, err := ParseToken(token); got != want || err != nil || want.Token(secret) != token {
			t.Errorf("%s: got %v, %v, and back %s; want %v", token, got, err, want.Token(secret), want)
		}
	}
}

// A file may be read while it is being written. The prefix must then not pass for a secret.
func TestTokenThatIsCutBeforeItsSecretIsInvalid(t *testing.T) {
	const beginning = "admin:customers/invoices/:"
	for n := range len(beginning) + 1 {
		if scope, _, err := ParseToken(beginning[:n]); err == nil {
			t.Errorf("%q is a valid token with the scope %v", beginning[:n], scope)
		}
	}
}

func TestInvalidListsAreExplainedWithoutTheSecret(t *testing.T) {
	var many strings.Builder
	for i := range MaxTokens + 1 {
		fmt.Fprintln(&many, secret+fmt.Sprint(i))
	}
	for text, want := range map[string]string{
		"root:*:" + secret:              "read, lock or admin",
		"none:*:" + secret:              "read, lock or admin",
		secret + "lock:*:" + secret:     "read, lock or admin", // A file without a final newline was concatenated.
		"lock::" + secret:               "prefix is empty",
		"lock:%:" + secret:              "%25",
		"lock:%1F:" + secret:            "control characters",
		"lock:a:b:" + secret:            "%3A",
		"lock:a-long-prefix/:short":     "5 characters",
		secret + "\n\nread:*:" + secret: "line 3: an earlier API token has the same secret",
		many.String():                   "257 API tokens",
	} {
		if _, err := ParseTokens(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), secret) {
			t.Errorf("%.50q: got %v, want an error about %q", text, err, want)
		}
	}
}
