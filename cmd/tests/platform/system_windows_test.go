package platform

import (
	"testing"

	"golang.org/x/sys/windows"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

// The script runs a program with arguments.
const (
	scriptName   = "job.bat"
	scriptFormat = "@\"%s\" %s\r\n"
)

// pause stops all threads of a process.
func pause(t testing.TB, p *fleet.Process) {
	t.Helper()
	process, err := windows.OpenProcess(windows.PROCESS_SUSPEND_RESUME, false, uint32(p.PID()))
	must(t, err)
	defer windows.CloseHandle(process)
	status, _, _ := windows.NewLazySystemDLL("ntdll.dll").NewProc("NtSuspendProcess").Call(uintptr(process))
	if status != 0 {
		t.Fatal(windows.NTStatus(status))
	}
}

// scriptsLeaveTheGroup reports whether this is Wine, where a request to stop that is sent to the
// group of a script does not reach its children.
func scriptsLeaveTheGroup() bool {
	return windows.NewLazySystemDLL("ntdll.dll").NewProc("wine_get_version").Find() == nil
}
