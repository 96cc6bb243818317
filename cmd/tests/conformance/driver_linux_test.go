//go:build slow

package conformance

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"testing"
	"time"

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
	var ttl time.Duration
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var err error
		switch command, argument, _ := strings.Cut(lines.Text(), " "); command {
		case "ttl":
			ttl, err = time.ParseDuration(argument + "s")
		case "job":
			nothing := func(context.Context, *dmutex.Lease) error { return nil }
			_, err = locks.Mutex(name, dmutex.WithTTL(ttl)).DoOnce(ctx, dmutex.Schedule{Period: "ever"}, nothing)
		case "lock":
			wait, _ := time.ParseDuration(argument + "s")
			lock := (*dmutex.Mutex).Lock
			if wait == 0 {
				lock = (*dmutex.Mutex).TryLock
			}
			lease, err = lock(locks.Mutex(name, dmutex.WithMaxWait(wait), dmutex.WithTTL(ttl)), ctx)
		case "check":
			err = context.Cause(lease.Context())
		case "await":
			<-lease.Context().Done()
			err = context.Cause(lease.Context())
		case "set":
			err = lease.Update(ctx, func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte(argument)} })
		case "release":
			err = lease.Unlock()
		}
		fmt.Println(answerOf(ctx, err))
	}
}

func answerOf(ctx context.Context, err error) string {
	switch {
	case err == nil:
		return "ok"
	case ctx.Err() != nil:
		return "canceled"
	case errors.Is(err, dmutex.ErrBusy):
		return "busy"
	case errors.Is(err, dmutex.ErrLost):
		return "lost"
	}
	return "error: " + err.Error()
}
