package keygen

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"

	"github.com/treequorum/dmutex/transport/mtls"
)

// Limits of files of secrets.
const (
	secretBytes   = 32
	minTokenBytes = 16
	maxTokenBytes = 512
)

// NewSecret returns 32 random bytes in base64: a token for the HTTP API.
func NewSecret() string {
	var key [secretBytes]byte
	_, _ = rand.Read(key[:]) // it never fails, see its documentation
	return base64.StdEncoding.EncodeToString(key[:])
}

// WriteSecret writes a new secret into a file that must not be there.
func WriteSecret(path string) error {
	return writeNew(path, []byte(NewSecret()+"\n"), modeSecret)
}

// ReadToken reads a file with the token of an agent's API: one line of 16 to 512
// characters.
func ReadToken(path string) (string, error) {
	lines, err := mtls.SecretLines(path)
	if err != nil {
		return "", err
	}
	if len(lines) != 1 {
		return "", fmt.Errorf("%s has %d lines, a token is one; make one with dmutex keygen --out FILE", path, len(lines))
	}
	if err := CheckToken(lines[0]); err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return lines[0], nil
}

// CheckToken reports a token that could be guessed, or cannot be sent.
func CheckToken(token string) error {
	if n := len(token); n < minTokenBytes || n > maxTokenBytes {
		return fmt.Errorf("the token has %d characters, want %d to %d; make one with dmutex keygen", n, minTokenBytes, maxTokenBytes)
	}
	for i := range len(token) {
		if c := token[i]; c <= ' ' || c > '~' {
			return fmt.Errorf("character %d of the token is not printable ASCII; make one with dmutex keygen", i+1)
		}
	}
	return nil
}
