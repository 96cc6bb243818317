package runner

import (
	"os"
	"os/exec"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
)

// These tests must not run in parallel, because a switch inherits all descriptors of the process.

func TestStoppedSwitchIsContinuedUntilItAnswers(t *testing.T) {
	group := exec.CommandContext(t.Context(), "sleep", "600")
	group.SysProcAttr = &unix.SysProcAttr{Setpgid: true}
	if err := group.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = group.Wait() })
	// If awaitAnswer hangs, the timer kills the switch.
	d, err := newDeadman(group.Process.Pid, leaseclock.Now()+20*time.Second)
	defer d.disarm()
	if err != nil {
		t.Fatal(err)
	}
	_ = unix.Kill(d.pid, unix.SIGSTOP)
	when := timerAt(leaseclock.Now() + time.Hour)
	_, _ = unix.Write(d.socket, unsafe.Slice((*byte)(unsafe.Pointer(&when)), unsafe.Sizeof(when)))
	if err := d.readAnswer(make([]byte, 1)); err != nil {
		t.Errorf("the switch has not confirmed its time: %v", err)
	}
}

func TestPollingTheSwitchLeavesNoGarbage(t *testing.T) {
	d := new(deadman)
	d.status.open(os.Getpid())
	defer d.status.file.Close()
	if n := testing.AllocsPerRun(100, func() { d.takeSignals() }); n > 0 {
		t.Errorf("got %v allocations, want none", n)
	}
}
