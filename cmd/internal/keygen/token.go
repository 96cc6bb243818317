package keygen

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/treequorum/dmutex/transport/mtls"
)

// These are the sizes of generated and of accepted API tokens.
const (
	secretBytes   = 32
	minTokenBytes = 16
	maxTokenBytes = 512
)

// NewSecret returns a new token for the HTTP API: 32 random bytes in base64.
func NewSecret() string {
	var key [secretBytes]byte
	_, _ = rand.Read(key[:]) // rand.Read never returns an error.
	return base64.StdEncoding.EncodeToString(key[:])
}

// WriteSecret writes a new token to a file. It fails if the file exists.
func WriteSecret(path string) error {
	return writeNew(path, []byte(NewSecret()+"\n"), modeSecret)
}

// ReadToken reads the token for an agent's API from a file. The token is one line of 16 to 512
// characters. Empty lines and lines that start with # are ignored.
func ReadToken(path string) (string, error) {
	text, err := mtls.ReadSecret(path)
	if err != nil {
		return "", err
	}
	var lines []string
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			lines = append(lines, line)
		}
	}
	if len(lines) != 1 {
		return "", fmt.Errorf("%s has %d lines, but a token is one line: create one with dmutex keygen --out FILE", path, len(lines))
	}
	if err := CheckToken(lines[0]); err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return lines[0], nil
}

// CheckToken returns an error if a token is short enough to guess or cannot be sent in an HTTP
// header.
func CheckToken(token string) error {
	if n := len(token); n < minTokenBytes || n > maxTokenBytes {
		return fmt.Errorf("the token has %d characters, but needs %d to %d: create one with dmutex keygen", n, minTokenBytes, maxTokenBytes)
	}
	for i := range len(token) {
		if c := token[i]; c <= ' ' || c > '~' {
			return fmt.Errorf("character %d of the token is not printable ASCII: create one with dmutex keygen", i+1)
		}
	}
	return nil
}
