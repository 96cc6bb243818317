package auth

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node/lab/pins"
)

// A checkpoint keeps this hash while its agent is upgraded.
func TestFormatsArePinned(t *testing.T) {
	const token = "0123456789abcdef"
	tokens := &Tokens{Clock: func() time.Duration { return 0 }}
	tokens.Set([]string{token})
	hash := hashOf(&http.Request{Header: http.Header{"Authorization": {"Bearer " + token}}})
	pins.Check(t, pins.Set{"saved API token": fmt.Sprintf("%x", tokens.Save(tokens.callers[hash]).Hash)})
}
