//go:build slow

package conformance

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"github.com/treequorum/dmutex/cmd/internal/cli"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/dmutex"
)

// driverVariable makes the test binary the driver of the Go client.
const driverVariable = "TEST_DRIVER"

func TestMain(m *testing.M) {
	switch {
	case os.Getenv(driverVariable) != "":
		drive(os.Args[1])
	case os.Getenv(fleet.ProgramVariable) != "":
		os.Exit(cli.Main())
	default:
		os.Exit(m.Run())
	}
}

// drive is the driver of the Go client.
func drive(name string) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	locks, _ := dmutex.Connect(dmutex.Remote{Addr: os.Getenv("DMUTEX_API")}) // The address is valid.
	var lease *dmutex.Lease
	var others dmutex.Leases
	var ttl time.Duration
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var err error
		working, stopWorking := context.WithCancel(ctx)
		line, busy := strings.CutPrefix(lines.Text(), "busy ")
		if busy {
			go occupyProcessor(working)
		}
		switch command, argument, _ := strings.Cut(line, " "); command {
		case "ttl":
			ttl, err = time.ParseDuration(argument + "s")
		case "job":
			err = runJob(ctx, locks.Mutex(name, dmutex.WithTTL(ttl)), argument == "failed")
		case "lock":
			wait, _ := time.ParseDuration(argument + "s")
			lock := (*dmutex.Mutex).Lock
			if wait == 0 {
				lock = (*dmutex.Mutex).TryLock
			}
			lease, err = lock(locks.Mutex(name, dmutex.WithMaxWait(wait), dmutex.WithTTL(ttl)), ctx)
		case "others":
			others, err = lockOthers(ctx, locks, argument)
		case "check-others":
			err = context.Cause(others.Context())
		case "step-down":
			<-lease.StepDownRequested()
			err = context.Cause(lease.Context())
		case "check", "leading":
			err = context.Cause(lease.Context())
		case "await":
			<-lease.Context().Done()
			err = context.Cause(lease.Context())
		case "set":
			err = lease.Update(ctx, func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte(argument)} })
		case "release":
			err = lease.Unlock()
		}
		stopWorking()
		fmt.Println(answerOf(ctx, err))
	}
}

func lockOthers(ctx context.Context, locks *dmutex.Locker, count string) (dmutex.Leases, error) {
	var mutexes []*dmutex.Mutex
	for n, _ := strconv.Atoi(count); n > 0; n-- {
		mutexes = append(mutexes, locks.Mutex(strconv.Itoa(n)))
	}
	return dmutex.LockAll(ctx, mutexes...)
}

var errSkipped = errors.New("skipped")

// runJob runs a job, and returns any error other than the job's own failure.
func runJob(ctx context.Context, m *dmutex.Mutex, fails bool) error {
	var failure error
	if fails {
		failure = errors.New("broken")
	}
	ran, err := m.DoOnce(ctx, dmutex.Schedule{Period: "ever"}, func(context.Context, *dmutex.Lease) error { return failure })
	if err == nil && !ran {
		return errSkipped
	}
	if errors.Is(err, failure) {
		return nil
	}
	return err
}

// occupyProcessor keeps the scheduler's only processor in raw system calls, which use no CPU.
func occupyProcessor(ctx context.Context) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for ctx.Err() == nil {
		pause := syscall.NsecToTimespec(int64(400 * time.Millisecond))
		_, _, _ = syscall.RawSyscall(syscall.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&pause)), 0, 0)
	}
}

func answerOf(ctx context.Context, err error) string {
	switch {
	case err == nil:
		return "ok"
	case ctx.Err() != nil:
		return "canceled"
	case errors.Is(err, errSkipped):
		return "skipped"
	case errors.Is(err, dmutex.ErrBusy):
		return "busy"
	case errors.Is(err, dmutex.ErrLost):
		return "lost"
	}
	return "error: " + err.Error()
}
