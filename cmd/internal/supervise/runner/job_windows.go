package runner

import (
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
	"unicode/utf16"
	"unsafe"

	"golang.org/x/sys/windows"

	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
)

// jobPollInterval is the time between two checks whether a job is empty. Windows does not guarantee
// the delivery of its notification.
const jobPollInterval = 10 * time.Millisecond

// job is a Job Object that contains a process and all of its descendants. None of them can leave
// it. Only this process has a handle of the job, so the kernel kills them when this process ends.
type job struct {
	handle windows.Handle
	first  windows.ProcessInformation // The process that newJob has created.
	exited chan int                   // It receives the exit status of that process.
}

// newJob creates a suspended process in a new job and a new process group. The caller must close
// the job.
func newJob(path, commandLine string, env []string, streams [3]*os.File) (*job, error) {
	handle, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return nil, os.NewSyscallError("CreateJobObject", err)
	}
	j := &job{handle: handle, exited: make(chan int, 1)}
	if err = j.killOnClose(); err == nil {
		err = j.createProcess(path, commandLine, env, streams)
	}
	if err != nil {
		_ = windows.CloseHandle(handle)
		return nil, err
	}
	go j.wait()
	return j, nil
}

func (j *job) killOnClose() error {
	var pinner runtime.Pinner // The call takes the address as an integer.
	defer pinner.Unpin()
	limits := new(windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION)
	pinner.Pin(limits)
	limits.BasicLimitInformation.LimitFlags = windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE
	_, err := windows.SetInformationJobObject(j.handle, windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(limits)), uint32(unsafe.Sizeof(*limits)))
	return os.NewSyscallError("SetInformationJobObject", err)
}

// createProcess creates the first process inside the job. Package os could only add a process that
// already exists, which would remain if this process were killed in between.
func (j *job) createProcess(path, commandLine string, env []string, streams [3]*os.File) error {
	const attributeJobList = 0x2000d // PROC_THREAD_ATTRIBUTE_JOB_LIST
	const flags = windows.CREATE_SUSPENDED | windows.CREATE_NEW_PROCESS_GROUP |
		windows.CREATE_UNICODE_ENVIRONMENT | windows.EXTENDED_STARTUPINFO_PRESENT
	attributes, err := windows.NewProcThreadAttributeList(2)
	if err != nil {
		return err
	}
	defer attributes.Delete()
	const size = unsafe.Sizeof(j.handle)
	if err := attributes.Update(attributeJobList, unsafe.Pointer(&j.handle), size); err != nil {
		return err
	}
	var standard [3]windows.Handle
	var inherited []windows.Handle
	for i, stream := range streams {
		if handle, ok := inheritableCopy(stream); ok {
			defer func() { _ = windows.CloseHandle(handle) }()
			standard[i] = handle
			inherited = append(inherited, handle)
		}
	}
	if len(inherited) > 0 {
		err = attributes.Update(windows.PROC_THREAD_ATTRIBUTE_HANDLE_LIST,
			unsafe.Pointer(&inherited[0]), uintptr(len(inherited))*size)
		if err != nil {
			return err
		}
	}
	startup := windows.StartupInfoEx{
		ProcThreadAttributeList: attributes.List(),
		StartupInfo: windows.StartupInfo{
			Flags:     windows.STARTF_USESTDHANDLES,
			StdInput:  standard[0],
			StdOutput: standard[1],
			StdErr:    standard[2],
		},
	}
	startup.Cb = uint32(unsafe.Sizeof(startup))
	return windows.CreateProcess(wide(path), wide(commandLine), nil, nil, len(inherited) > 0, flags,
		environmentBlock(env), nil, &startup.StartupInfo, &j.first)
}

// inheritableCopy duplicates the handle of a stream. It reports false if the stream is not open, as
// in a service.
func inheritableCopy(stream *os.File) (handle windows.Handle, ok bool) {
	original := windows.Handle(stream.Fd())
	if original == windows.InvalidHandle { // This value also stands for the current process.
		return 0, false
	}
	self := windows.CurrentProcess()
	err := windows.DuplicateHandle(self, original, self, &handle, 0, true, windows.DUPLICATE_SAME_ACCESS)
	return handle, err == nil
}

// environmentBlock encodes variables for CreateProcess, which requires them to be sorted.
func environmentBlock(env []string) *uint16 {
	name := func(variable string) string {
		before, _, _ := strings.Cut(variable, "=")
		return strings.ToUpper(before)
	}
	env = (&exec.Cmd{Env: env}).Environ() // The last of several variables with the same name applies.
	slices.SortStableFunc(env, func(a, b string) int { return strings.Compare(name(a), name(b)) })
	return wide(strings.Join(env, "\x00") + "\x00")
}

// wide converts text to UTF-16 with a final zero.
func wide(text string) *uint16 { return &utf16.Encode([]rune(text + "\x00"))[0] }

// resume lets the first process execute. If that fails, it kills the process.
func (j *job) resume() {
	if _, err := windows.ResumeThread(j.first.Thread); err != nil {
		j.kill()
	}
}

// wait reports the exit status of the first process, and then closes its handle.
func (j *job) wait() {
	status := uint32(statusCannotExecute)
	// Neither call can fail while the handle is open.
	_, _ = windows.WaitForSingleObject(j.first.Process, windows.INFINITE)
	_ = windows.GetExitCodeProcess(j.first.Process, &status)
	_ = windows.CloseHandle(j.first.Process)
	j.exited <- int(status)
}

// interrupt sends Ctrl-Break to the process group. Ctrl-C cannot be sent to a single group. The
// call has no effect without a console. It does not block, because a console can hang.
func (j *job) interrupt() {
	go func() { _ = windows.GenerateConsoleCtrlEvent(windows.CTRL_BREAK_EVENT, j.first.ProcessId) }()
}

// kill begins to kill all processes. They get the exit status that SIGKILL causes elsewhere.
func (j *job) kill() { _ = windows.TerminateJobObject(j.handle, statusSignal+uint32(syscall.SIGKILL)) }

// isEmpty reports whether all processes have certainly exited.
func (j *job) isEmpty() bool {
	var pinner runtime.Pinner // The call takes the address as an integer.
	defer pinner.Unpin()
	accounting := new(struct { // JOBOBJECT_BASIC_ACCOUNTING_INFORMATION
		_               [4]int64
		_               [2]uint32
		activeProcesses uint32
		_               uint32
	})
	pinner.Pin(accounting)
	err := windows.QueryInformationJobObject(j.handle, windows.JobObjectBasicAccountingInformation,
		uintptr(unsafe.Pointer(accounting)), uint32(unsafe.Sizeof(*accounting)), nil)
	return err == nil && accounting.activeProcesses == 0
}

// awaitEmpty blocks until all processes have exited, but no longer than limit.
func (j *job) awaitEmpty(limit time.Duration) {
	for end := leaseclock.Now() + limit; !j.isEmpty() && leaseclock.Now() < end; {
		time.Sleep(jobPollInterval)
	}
}

// close kills the processes that remain, and releases the handles.
func (j *job) close() {
	_ = windows.CloseHandle(j.handle)
	_ = windows.CloseHandle(j.first.Thread) // Until now, it has kept the ID of the group from being reused.
}
