package lock

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/cmd/internal/supervise/systemd"
	"github.com/treequorum/dmutex/dmutex/status"
)

// Cron mails all output, so members that are missing in a single poll must not be reported.
func TestOnlyLastingOutagesAreReportedWithoutATerminal(t *testing.T) {
	missing := status.Waiting{Lock: "a", Missing: []string{"n1", "n2"}}
	starting := status.Waiting{Lock: "a", Starting: []string{"n1", "n2"}}
	tooFew := status.Waiting{Lock: "a", Missing: missing.Missing, Starting: []string{"n3"}}
	for name, test := range map[string]struct {
		polls []status.Waiting
		want  string
	}{
		"one poll":          {[]status.Waiting{missing}, ""},
		"after the startup": {[]status.Waiting{starting, missing}, ""},
		"interrupted":       {[]status.Waiting{missing, starting, missing}, ""},
		"lasting":           {[]status.Waiting{missing, missing, missing}, "dmutex: waiting for a: no answer from n1, n2\n"},
		"too few start":     {[]status.Waiting{tooFew, tooFew}, "dmutex: waiting for a: " + tooFew.String() + "\n"},
	} {
		var mail strings.Builder
		r := &invocation{
			opts: &options{}, messages: console.NewAsyncWriter(&mail), asked: time.Now().Add(-silentWait),
		}
		for i := range test.polls {
			r.onWaiting(t.Context(), &test.polls[i])
		}
		r.messages.Close()
		if got := mail.String(); got != test.want {
			t.Errorf("%s: printed %q, want %q", name, got, test.want)
		}
	}
}

func TestStandbyLogsEachOutageOnce(t *testing.T) {
	const outage, recovery = "dmutex: waiting for a: down\n", "dmutex: waiting for a: the agent has queued the request\n"
	// A script has one letter for each call: the request is queued, or it is retried.
	for script, want := range map[string]string{"qrqrqr": "", "qrrrr": outage, "qrrqqrr": outage + recovery + outage} {
		var journal strings.Builder
		r := &invocation{
			opts: &options{names: []string{"a"}}, messages: console.NewAsyncWriter(&journal), service: new(systemd.Relay),
			asked: time.Now().Add(-silentWait),
		}
		for _, step := range script {
			if step == 'q' {
				r.onWaiting(t.Context(), &status.Waiting{})
			} else {
				r.onRetry(errors.New("down"))
			}
		}
		r.messages.Close()
		if got := journal.String(); got != want {
			t.Errorf("%s: printed %q, want %q", script, got, want)
		}
	}
}
