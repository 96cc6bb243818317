package acceptance

import (
	"fmt"
	"testing"

	"github.com/treequorum/dmutex/node/lab/srcedit"
)

// This file has no build tag, so that the fast tests notice an edit that no longer matches.

// tokenReserve is the number of tokens that a member reserves with one write of its state file.
const tokenReserve = 16

// shortcuts make the rare writes frequent. Members write their state files all the time, and catch
// up and sweep once in each lease TTL.
func shortcuts() []srcedit.Edit {
	return []srcedit.Edit{
		{File: "node/config.go", Old: "1 << 20", New: fmt.Sprint(tokenReserve)},
		{File: "node/config.go", Old: "300 * Second,", New: "16 * Second,"},
	}
}

// missingSyncs returns the bugs that power cuts must expose.
func missingSyncs() map[string]srcedit.Edit {
	const file = "dmutex/internal/statedir/os.go"
	return map[string]srcedit.Edit{
		"file":      {File: file, Old: "err = file.Sync()", New: "err = nil"},
		"directory": {File: file, Old: "return durable.SyncDir(dir.file)", New: "_ = durable.SyncDir; return nil"},
	}
}

func TestEditsApply(t *testing.T) {
	srcedit.Overlay(t, shortcuts()...)
	for _, bug := range missingSyncs() {
		srcedit.Overlay(t, bug)
	}
}
