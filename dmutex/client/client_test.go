package client

import (
	"context"
	"errors"
	"go/build"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// The tests with a real agent are in cmd/internal/api.

func TestImportsOnlyTheStandardLibrary(t *testing.T) {
	const status = "github.com/treequorum/dmutex/dmutex/status"
	for dirs := []string{"."}; len(dirs) > 0; dirs = dirs[1:] {
		pkg, err := build.ImportDir(dirs[0], 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range pkg.Imports {
			if first, _, _ := strings.Cut(path, "/"); path == status {
				dirs = append(dirs, "../status")
			} else if strings.Contains(first, ".") {
				t.Errorf("package %s imports %s", pkg.Name, path)
			}
		}
	}
}

// scripted returns a client whose nth connection receives the text that respond returns, and then
// stays open. If the text is "refuse", the dial fails.
func scripted(respond func(n int32) string) *Client {
	var dials atomic.Int32
	return New(Config{Dial: func(context.Context, string, string) (net.Conn, error) {
		text := respond(dials.Add(1))
		if text == "refuse" {
			return nil, syscall.ECONNREFUSED
		}
		here, there := net.Pipe()
		go func() {
			_, _ = there.Read(make([]byte, 1))
			go func() { _, _ = io.Copy(io.Discard, there) }()
			_, _ = io.WriteString(there, text)
		}()
		return here, nil
	}})
}

func responseText(status int, body string) string {
	var text strings.Builder
	_ = (&http.Response{
		StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Close: true,
		ContentLength: int64(len(body)), Body: io.NopCloser(strings.NewReader(body)),
	}).Write(&text)
	return text.String()
}

func TestLockGivesUpIfNoAgentResponds(t *testing.T) {
	const silent, halfResponse = "", "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n"
	for name, test := range map[string]struct {
		response string
		try      bool
		maxWait  time.Duration
		after    time.Duration
		message  string
	}{
		"refused":          {"refuse", false, 0, 2 * time.Second, "refused"},
		"refused, try":     {"refuse", true, 0, time.Second, DefaultAddr},
		"refused, MaxWait": {"refuse", false, time.Minute, time.Minute, "refused"},
		"silent":           {silent, false, 0, 5 * time.Second, "within 5s"},
		"silent, MaxWait":  {silent, false, time.Second, 1500 * time.Millisecond, "within 1.5s"},
		"half a response":  {halfResponse, true, 0, 5 * time.Second, "within 5s"},
		"another server":   {responseText(404, "page not found"), true, 0, time.Second, "404"},
		"no lease":         {responseText(200, "{}"), true, 0, time.Second, "not a lease"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := scripted(func(int32) string { return test.response })
				lock, began := c.Lock, time.Now()
				if test.try {
					lock = c.TryLock
				}
				_, err := lock(t.Context(), "x", Options{MaxWait: test.maxWait})
				if _, ok := errors.AsType[*UnreachableError](err); !ok || !strings.Contains(err.Error(), test.message) || time.Since(began) != test.after {
					t.Errorf("got %v after %v, want an UnreachableError with %q after %v", err, time.Since(began), test.message, test.after)
				}
			})
		})
	}
}

func TestLockBacksOffFromAnOverloadedAgentAndOutlastsItsRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		c := scripted(func(n int32) string {
			switch {
			case n <= 10:
				return responseText(503, `{"code":"overloaded"}`)
			case n <= 210:
				return "refuse"
			}
			return responseText(400, `{"code":"invalid_name","a_future_field":1}`)
		})
		_, err := c.Lock(t.Context(), "x", Options{})
		if want := 10*overloadedPause + 200*retryPause; CodeOf(err) != CodeInvalidName || time.Since(began) != want {
			t.Errorf("got %v after %v, want the last response after %v", err, time.Since(began), want)
		}
	})
}

// The agent has forgotten the lease, so no renewal checks the deadline any more.
func TestLeaseEndsByAClockThatIsSlowerThanTheTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := scripted(func(n int32) string {
			if n == 1 {
				return responseText(200, `{"secret":"a","valid_ms":2000,"ttl_ms":3000}`)
			}
			return responseText(409, `{"code":"not_held","reason":"unknown"}`)
		})
		began := time.Now()
		c.cfg.Clock = func() time.Duration { return time.Since(began) / 2 }
		lease, err := c.Lock(t.Context(), "x", Options{})
		if err != nil {
			t.Fatal(err)
		}
		ctx := lease.Context()
		if time.Sleep(4*time.Second + time.Millisecond); !errors.Is(context.Cause(ctx), ErrLost) {
			t.Error("the context of the lease has outlasted its deadline")
		}
	})
}

func TestAgentsClockIsTrustedOnlyIfItMatchesTheClients(t *testing.T) {
	const sent, received, second = 100 * time.Second, 101 * time.Second, int64(time.Second)
	for name, test := range map[string]struct {
		now, deadline int64
		want          time.Duration
	}{
		"the same clock": {101 * second, 104 * second, 104 * time.Second},
		"no reading":     {0, 0, 102 * time.Second},
		"a clock ahead":  {102 * second, 105 * second, 102 * time.Second},
		"a clock behind": {99 * second, 103 * second, 102 * time.Second},
	} {
		response := status.LeaseResponse{ValidMS: 2000, NowNS: test.now, DeadlineNS: test.deadline}
		if got := deadlineOf(&response, sent, received); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

// While members are down, a lease is short. It must then be renewed more often.
func TestShortLeaseIsRenewedMoreOften(t *testing.T) {
	const ttl = 6400 * time.Millisecond
	c := New(Config{Clock: func() time.Duration { return 0 }})
	for remaining, want := range map[time.Duration]time.Duration{ttl * 8 / 10: 400 * time.Millisecond, ttl * 3 / 10: 100 * time.Millisecond} {
		if got := (&Lease{client: c, ttl: ttl, deadline: remaining}).renewInterval(); got != want {
			t.Errorf("with %v remaining: got an interval of %v, want %v", remaining, got, want)
		}
	}
}
