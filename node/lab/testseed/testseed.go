// Package testseed gives randomized tests their seeds, so that a run can be repeated.
package testseed

import (
	"os"
	"strconv"
	"testing"
	"time"
)

// variable fixes the seed. .ci/run derives its value from the commit.
const variable = "TEST_SEED"

// New returns the value of the environment variable TEST_SEED. If the variable is empty, New
// derives a seed from the clock. The test must print the seed and a command that replays it.
func New(t testing.TB) uint64 {
	t.Helper()
	text := os.Getenv(variable)
	if text == "" {
		return uint64(time.Now().UnixMicro())
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s must be a decimal number: %v", variable, err)
	}
	return seed
}
