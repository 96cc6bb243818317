package stall

import (
	"os"
	"runtime"
)

// FindUtilities appends the system's directories to PATH, because many tests run sh, sleep or
// another standard utility. Call it from TestMain.
func FindUtilities() {
	if runtime.GOOS != "windows" {
		_ = os.Setenv("PATH", os.Getenv("PATH")+":/usr/bin:/bin") // The name is valid.
	}
}
