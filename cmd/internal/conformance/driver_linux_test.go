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
	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/dmutex/x/client"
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
	agents := client.New(client.Config{Addr: os.Getenv("DMUTEX_API")})
	var lease *client.Lease
	var ttl time.Duration
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var err error
		switch command, argument, _ := strings.Cut(lines.Text(), " "); command {
		case "ttl":
			ttl, err = time.ParseDuration(argument + "s")
		case "job":
			_, err = agents.DoOnce(ctx, name, "ever", func(context.Context) error { return nil }, client.Options{TTL: ttl})
		case "lock":
			lock := agents.Lock
			wait, _ := time.ParseDuration(argument + "s")
			if wait == 0 {
				lock = agents.TryLock
			}
			lease, err = lock(ctx, name, client.Options{MaxWait: wait, TTL: ttl})
		case "check":
			err = context.Cause(lease.Context())
		case "await":
			<-lease.Context().Done()
			err = context.Cause(lease.Context())
		case "set":
			_, err = lease.SetValue(ctx, client.Write{Data: []byte(argument)})
		case "release":
			err = lease.Unlock(ctx)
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
	case errors.Is(err, client.ErrBusy):
		return "busy"
	case errors.Is(err, client.ErrLost):
		return "lost"
	}
	return "error: " + err.Error()
}
