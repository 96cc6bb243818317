package keygen

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/transport/mtls"
)

// secretBytes is the number of random bytes in a secret.
const secretBytes = 32

// NewSecret returns a new secret for a cluster or an API token: 32 random bytes in base64.
func NewSecret() string {
	var key [secretBytes]byte
	_, _ = rand.Read(key[:]) // rand.Read never returns an error.
	return base64.StdEncoding.EncodeToString(key[:])
}

// WriteToken writes a token to a new file that only its owner can read. It fails if the file
// exists.
func WriteToken(path, token string) error {
	return writeNew(path, []byte(token+"\n"), modeToken)
}

// ReadTokens reads the API tokens in a file, of which there is at least one. See
// [access.ParseTokens] for the format.
func ReadTokens(path string) ([]string, error) {
	text, err := mtls.ReadPrivateFile(path)
	if err != nil {
		return nil, err
	}
	tokens, err := access.ParseTokens(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return tokens, nil
}
