package runner

import (
	"os"
	"runtime"
	"strings"
)

// BootID identifies the clock of leaseclock.Now. It is the same for all processes since the last boot.
// It is empty on systems other than Linux.
func BootID() string {
	if runtime.GOOS != "linux" {
		return ""
	}
	text, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(text))
}
