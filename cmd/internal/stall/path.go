package stall

import (
	"os"
	"os/exec"
	"runtime"
)

// FindUtilities adds the system's directories to a PATH that lacks them, because many tests run sh,
// sleep or another standard utility. Call it from TestMain.
func FindUtilities() {
	if _, err := exec.LookPath("sh"); err != nil && runtime.GOOS != "windows" {
		_ = os.Setenv("PATH", os.Getenv("PATH")+":/usr/bin:/bin") // The name is valid.
	}
}
