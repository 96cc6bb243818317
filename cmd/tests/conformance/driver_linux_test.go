//go:build slow

package conformance

import (
	"bufio"
	"cmp"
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

const (
	// driverVariable makes the test binary the driver of the Go client.
	driverVariable = "TEST_DRIVER"
	// commandArgument then makes it the driver of the command instead.
	commandArgument = "command"
)

func TestMain(m *testing.M) {
	switch {
	case os.Getenv(driverVariable) != "" && os.Args[1] == commandArgument:
		driveCommand(os.Args[2])
	case os.Getenv(driverVariable) != "":
		drive(os.Args[1])
	case os.Getenv(fleet.ProgramVariable) != "":
		os.Exit(cli.Main())
	default:
		os.Exit(m.Run())
	}
}

// goDriver is the driver of the Go client.
type goDriver struct {
	period       string
	locks        *dmutex.Locker
	name         string
	lease        *dmutex.Lease
	others       dmutex.Leases
	ttl, maxHold time.Duration
}

func drive(name string) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	locks, _ := dmutex.Connect(dmutex.Remote{ // The settings are valid.
		Addr:      os.Getenv("DMUTEX_API"),
		TokenFile: os.Getenv("DMUTEX_API_TOKEN_FILE"),
		CAFile:    os.Getenv("DMUTEX_API_CA_FILE"),
	})
	d := &goDriver{locks: locks, name: name}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		working, stopWorking := context.WithCancel(ctx)
		line, busy := strings.CutPrefix(lines.Text(), "busy ")
		if busy {
			go occupyProcessor(working)
		}
		command, argument, _ := strings.Cut(line, " ")
		err := d.perform(ctx, command, argument)
		stopWorking()
		fmt.Println(answerOf(ctx, err))
	}
}

func (d *goDriver) perform(ctx context.Context, command, argument string) (err error) {
	seconds, _ := time.ParseDuration(argument + "s")
	switch command {
	case "ttl":
		d.ttl = seconds
	case "period":
		d.period = argument
	case "max-hold":
		d.maxHold = seconds
	case "chdir":
		return os.Chdir("/")
	case "block":
		time.Sleep(seconds)
	case "job":
		return runJob(ctx, d.locks.Mutex(d.name, dmutex.WithTTL(d.ttl), dmutex.WithMaxHold(d.maxHold)), cmp.Or(d.period, "ever"), argument)
	case "lead":
		return leadTwice(ctx, d.locks.Mutex(d.name))
	case "try":
		return d.locks.Mutex(argument).Do(ctx, func(context.Context, *dmutex.Lease) error { return nil })
	case "peek":
		_, err = d.locks.Mutex(d.name).Peek(ctx)
	case "lock":
		lock := (*dmutex.Mutex).Lock
		if seconds == 0 {
			lock = (*dmutex.Mutex).TryLock
		}
		d.lease, err = lock(d.locks.Mutex(d.name, dmutex.WithMaxWait(seconds), dmutex.WithTTL(d.ttl)), ctx)
	case "others":
		d.others, err = lockOthers(ctx, d.locks, argument)
	case "check-others":
		return context.Cause(d.others.Context())
	default:
		return d.useLease(ctx, command, argument)
	}
	return err
}

func (d *goDriver) useLease(ctx context.Context, command, argument string) error {
	switch command {
	case "step-down":
		<-d.lease.StepDownRequested()
	case "await":
		<-d.lease.Context().Done()
	case "listen":
		context.AfterFunc(d.lease.Context(), func() { _ = os.WriteFile(argument, nil, 0o600) })
	case "set":
		return d.lease.Update(ctx, func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte(argument)} })
	case "release":
		return d.lease.Unlock()
	}
	return context.Cause(d.lease.Context())
}

func leadTwice(ctx context.Context, m *dmutex.Mutex) error {
	terms := 0
	return m.Lead(ctx, func(ctx context.Context, _ *dmutex.Lease) error {
		if terms++; terms == 1 {
			fmt.Println("started")
			<-ctx.Done()
		}
		return nil
	})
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
func runJob(ctx context.Context, m *dmutex.Mutex, period, result string) error {
	var failure error
	if result == "failed" {
		failure = errors.New("broken")
	}
	ran, err := m.DoOnce(ctx, dmutex.Schedule{Period: period, RetryDelay: -1}, func(ctx context.Context, _ *dmutex.Lease) error {
		switch result {
		case "waits":
			fmt.Println("started")
			<-ctx.Done()
		case "sleeps":
			fmt.Println("started")
			time.Sleep(3 * time.Second)
		}
		return failure
	})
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
