package client

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

func TestOneCallRenewsAllLeases(t *testing.T) {
	// The leases a and b begin at once, and c at 100 ms. Each reports its end, and all end at 3 s.
	three := func(sc *scriptedClient) {
		for name, at := range map[string]time.Duration{"a": 0, "b": 1, "c": 100} {
			time.AfterFunc(at*time.Millisecond, func() {
				l, _ := sc.Lock(sc.ctx, name, Options{})
				stop := context.AfterFunc(l.Context(), func() { sc.report(name, "ended:", context.Cause(l.ctx)) })
				sc.sleepUntil(3000)
				stop()
				l.Abandon()
			})
		}
	}
	const begins = `
		0 A a/acquire ... -> lease
		1 A b/acquire ... -> lease
		25 A a/watch {secret:L,wait_ms:188} -> silent
		50 A /v1/renew {leases:[{lock:a,secret:L},{lock:b,secret:L}],wait_ms:188} -> silent
		100 A c/acquire ... -> lease
		125 A /v1/renew {leases:[{lock:a,secret:L},{lock:b,secret:L},{lock:c,secret:L}],wait_ms:188} -> after 188 200 `
	const held = `{"lease":{"valid_ms":60000,"extension_ms":4000}}`
	const overdue = `
		1713 A a/watch {secret:L} -> silent
		1738 A /v1/renew {leases:[{lock:a,secret:L},{lock:b,secret:L}]} -> silent`
	play(t, []scenario{
		{
			"a new lease joins at once, and the next poll follows the members", one, three,
			begins + fmt.Sprintf(`{"leases":[%s,%[1]s,%[1]s]}`, held) + overdue + `
			313 A /v1/renew {leases:[{lock:a,secret:L},{lock:b,secret:L},{lock:c,secret:L}],wait_ms:3812} -> silent`,
		},
		{
			"a loss ends only its lease, and a forgotten lease lasts", one, three,
			begins + `{"leases":[{"error":{"code":"not_held","message":"m","reason":"forced"}},` +
				`{"error":{"code":"not_held","message":"m","reason":"unknown"}},` + held + `]}` + overdue + `
			313 a ended: lost forced ErrLost
			363 A c/watch {secret:L} -> silent
			1863 A c/watch {secret:L} -> silent`,
		},
	})
}

func TestJobSendsItsClockAndWithdrawsItsAttempt(t *testing.T) {
	job := Options{MaxWait: time.Second, Job: &wire.JobRequest{Period: "daily", ID: "i", Asked: epoch}}
	const body = "job:{period:daily,id:i,asked:2000-01-01T00:00:00Z,now:2000-01-01T00:00:0"
	play(t, []scenario{
		{"the recording may outlast the wait", one, hold(job, func(sc *scriptedClient, l *Lease) {
			l.DiscardAttempt()
			sc.returns(l.Unlock(sc.ctx))
		}), `
			0 A x/acquire {wait_ms:1000,secret:s1,poll_ms:1250,` + body + `0Z}} -> after 1250 waiting beginning:true
			1250 A x/acquire {secret:s1,poll_ms:250,` + body + `1.25Z}} -> lease
			1250 A x/release {secret:L,unstarted:true} -> ok
			1250 ended: ...
			1250 = <nil>`},
		{"a caller that leaves has not started", one, func(sc *scriptedClient) { _, err := sc.Lock(sc.ctx, "x", job); sc.returns(err) }, `
			0 A x/acquire ... -> silent
			10 cancel
			10 A x/release {secret:s1,unstarted:true} -> ok
			10 = stop`},
	})
}
