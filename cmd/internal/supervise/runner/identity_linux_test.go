package runner

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// An agent watches a command only if its caller, which may be another version, reports the values
// that the agent reads itself.
func TestIdentitiesNeverChange(t *testing.T) {
	if os.Getenv("USES_MACOS_FILES") != "" {
		return // On macOS, no agent watches a command.
	}
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	namespace, _ := os.Readlink("/proc/self/ns/pid")
	stat, _ := os.ReadFile("/proc/self/stat")
	_, fields, _ := strings.Cut(string(stat), ") ")
	want := fmt.Sprintf("%s%s %s", boot, namespace, strings.Fields(fields)[19])
	got := fmt.Sprintf("%s\npid:[%d] %d", BootID(), Processes{}.Namespace(), Processes{}.StartTime(os.Getpid()))
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
