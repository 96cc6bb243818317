package durable

import (
	"testing"

	"github.com/treequorum/dmutex/node/lab/pins"
)

func TestFormatsArePinned(t *testing.T) {
	pins.Check(t, pins.Set{"file": string(AddChecksum([]byte(`{"a": 1}`)))})
}
