package leaseclock

import (
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

//nolint:gochecknoglobals // The functions of the system are looked up once.
var (
	kernel32       = windows.NewLazySystemDLL("kernel32.dll")
	queryCounter   = kernel32.NewProc("QueryPerformanceCounter")
	queryFrequency = kernel32.NewProc("QueryPerformanceFrequency")
)

// Now reads the clock on which leases expire. On Windows that is the performance counter, which includes
// sleep. The tick count advances in steps of 16 ms, which exceed the allowance for drift of a short TTL.
// See https://learn.microsoft.com/windows/win32/sysinfo/acquiring-high-resolution-time-stamps
func Now() time.Duration {
	var counter, frequency int64
	// Neither call can fail on a supported version of Windows. The method Call would allocate.
	_, _, _ = syscall.SyscallN(queryCounter.Addr(), uintptr(unsafe.Pointer(&counter)))
	_, _, _ = syscall.SyscallN(queryFrequency.Addr(), uintptr(unsafe.Pointer(&frequency)))
	return time.Duration(counter/frequency)*time.Second + time.Duration(counter%frequency*int64(time.Second)/frequency)
}
