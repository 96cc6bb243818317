package client

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

var process = wire.Process{PID: 7, Start: 8}

func (sc *scriptedClient) sleepUntil(ms time.Duration) {
	time.Sleep(time.Until(epoch.Add(ms * time.Millisecond)))
}

// hold acquires x and calls work. It reports the end of the lease until work returns, and then
// drops the lease without a request.
func hold(opts Options, work func(*scriptedClient, *Lease)) func(*scriptedClient) {
	return func(sc *scriptedClient) {
		l, _ := sc.Lock(sc.ctx, "x", opts)
		stop := context.AfterFunc(l.Context(), func() { sc.report("ended:", context.Cause(l.ctx)) })
		work(sc, l)
		synctest.Wait()
		stop()
		l.lose(nil)
	}
}

// idle holds x until the given time, and reports the renewals and the state at that time.
func idle(opts Options, until time.Duration) func(*scriptedClient) {
	return func(sc *scriptedClient) {
		opts.OnRenewal = func(err error) { sc.report("OnRenewal", err) }
		hold(opts, func(sc *scriptedClient, l *Lease) { sc.sleepUntil(until); sc.returns(l.Deadline(), l.Remaining()) })(sc)
	}
}

// clock returns a configuration whose clock is a function of the virtual time.
func clock(f func(time.Duration) time.Duration) Config {
	return Config{Clock: func() time.Duration { return f(time.Since(epoch)) }}
}

const (
	acquired  = "0 A x/acquire ... -> lease"
	resumable = acquired + " resumable:true"
	watching  = "\n25 A x/watch {secret:L,wait_ms:188} -> silent"
)

func TestLeaseRenewsItself(t *testing.T) {
	play(t, []scenario{
		{"from the time of sending, never backward, and beyond the context of Lock", one, idle(Options{}, 1100), acquired + `
			10 cancel
			25 A x/watch {secret:L,wait_ms:188} -> after 1000 lease
			1025 A x/watch {secret:L,wait_ms:188} -> after 2 lease valid_ms:1000,losing:{missing:["n2"]}
			1030 A x/watch {secret:L,wait_ms:188} -> after 10 lease valid_ms:1000,restarting:true
			1040 A x/watch {secret:L,wait_ms:188} -> silent
			1025 OnRenewal <nil>
			1027 OnRenewal no_quorum  n2
			1040 OnRenewal closed
			1100 = 1m0.025s 58.925s`},
		{"more often if the deadline is near, and without a wait after a stale response or an error", one, idle(Options{}, 1100), acquired + ` valid_ms:1500
			25 A x/watch {secret:L,wait_ms:47} -> after 1000 lease valid_ms:2000
			1025 OnRenewal <nil>
			1025 A x/watch {secret:L} -> internal
			1025 OnRenewal internal
			1075 A x/watch {secret:L} -> lease
			1075 OnRenewal <nil>
			1080 A x/watch {secret:L,wait_ms:188} -> silent
			1100 = 1m1.075s 59.975s`},
		{"on another connection if one is stuck", one, idle(Options{}, 3400), acquired + watching + `
			1713 A x/watch {secret:L} -> silent
			3263 A x/watch {secret:L} -> lease
			3263 OnRenewal unreachable(A, 1.688s)
			3313 A x/watch {secret:L} -> silent
			3400 = 1m3.263s 59.863s`},
		{"over a link that is slow, for half of the TTL", one, idle(Options{}, 7400), acquired + ` ttl_ms:8000
			25 A x/watch {secret:L,wait_ms:188} -> after 3000 lease
			1713 A x/watch {secret:L} -> silent
			3025 OnRenewal <nil>
			3025 A x/watch {secret:L,wait_ms:188} -> silent
			4713-6263/1550 A x/watch {secret:L} -> silent
			7213 OnRenewal unreachable(A, 4.188s)
			7263 A x/watch {secret:L} -> silent
			7400 = 1m0.025s 52.625s`},
		{"sooner if the TTL is short", one, idle(Options{}, 1100), acquired + ` ttl_ms:320
			5 A x/watch {secret:L,wait_ms:20} -> silent
			1025 OnRenewal unreachable(A, 1.02s)
			1045 A x/watch {secret:L} -> silent
			1100 = 1m0s 58.9s`},
		{"it describes itself, and reports draining", two, hold(Options{}, func(sc *scriptedClient, l *Lease) {
			<-l.StepDownRequested()
			sc.returns(l.Name(), l.ID(), l.Slot(), l.Agent(), l.TTL(), l.Context().Value(epoch))
			sc.sleepUntil(37)
		}), `
			0 A x/acquire ... -> closed
			0 B x/acquire ... -> lease id:"i",slot:2
			25-35/5 B x/watch ... -> lease step_down:{"draining":true}
			25 = x i 2 B 1m4s inherited`},
	})
}

func TestLeaseEnds(t *testing.T) {
	slow := clock(func(d time.Duration) time.Duration { return time.Hour + d/2 })
	paused := clock(func(d time.Duration) time.Duration { return d + min(d/(20*time.Millisecond), 1)*time.Hour })
	play(t, []scenario{
		{"at once if the agent reports a loss", one, idle(Options{}, 1000), acquired + ` valid_ms:32025
			25 A x/watch {secret:L,wait_ms:188} -> after 75 not_held reason:"forced"
			100 ended: lost forced ErrLost
			1000 = 32.025s 0s`},
		{"without leaving a renewal behind", one, idle(Options{}, 1000), acquired + ` valid_ms:100
			25 A dial -> keepalive
			25 A x/watch ... -> silent
			100 A closed
			100 ended: lost expired ErrLost
			1000 = 100ms 0s`},
		{"at the latest deadline if the agent hangs", one, idle(Options{}, 9000), acquired + ` valid_ms:1000
			25 A x/watch ... -> after 100 lease valid_ms:2000
			125 OnRenewal <nil>
			125 A x/watch ... -> silent
			1672 A x/watch ... -> silent
			2025 ended: lost expired ErrLost
			9000 = 2.025s 0s`},
		{"at the deadline on Config.Clock if the agent has forgotten it", slow, hold(Options{}, func(sc *scriptedClient, _ *Lease) { sc.sleepUntil(9000) }), acquired + ` valid_ms:2000
			25 A x/watch ... -> not_held reason:"unknown"
			4000 ended: lost expired ErrLost`},
		{"not at the deadline if it is supervised", one, idle(Options{Process: process}, 9000), acquired + ` valid_ms:2000
			25 A x/watch ... -> not_held reason:"unknown"
			25 OnRenewal lost unknown ErrLost
			9000 = 2s 0s`},
		{"when Remaining is called after a pause", paused, idle(Options{}, 21), acquired + `
			21 ended: lost expired ErrLost
			21 = 1m0s 0s`},
		{"when Unlock is called after a pause", paused, hold(Options{}, func(sc *scriptedClient, l *Lease) { sc.sleepUntil(21); unlock(sc, l) }), acquired + `
			21 ended: lost expired ErrLost
			21 A x/release {secret:L} -> ok
			21 = lost expired ErrLost`},
		{"when a renewal returns after a pause", paused, idle(Options{}, 100), acquired + `
			25 A x/watch ... -> lease
			25 ended: lost expired ErrLost
			100 = ... 0s`},
	})
}

func TestAgentsClockIsTrustedOnlyIfItMatchesTheClients(t *testing.T) {
	const sent, received, second = 100 * time.Second, 101 * time.Second, int64(time.Second)
	for name, test := range map[string]struct {
		now, deadline int64
		want          time.Duration
	}{
		"the time of sending": {100 * second, 104 * second, 104 * time.Second},
		"the time of receipt": {101 * second, 104 * second, 104 * time.Second},
		"no deadline":         {101 * second, 0, 102 * time.Second},
		"a clock ahead":       {102 * second, 105 * second, 102 * time.Second},
		"a clock behind":      {99 * second, 103 * second, 102 * time.Second},
	} {
		response := wire.LeaseResponse{ValidMS: 2000, NowNS: test.now, DeadlineNS: test.deadline}
		if got := deadlineOf(&response, sent, received); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func unlock(sc *scriptedClient, l *Lease) { sc.returns(l.Unlock(sc.ctx)) }

func TestUnlockReportsWhetherTheLockWasHeld(t *testing.T) {
	const unlocked = "\n0 ended: dmutex: lock was unlocked"
	const sameHost = acquired + " deadline_ns:1,now_ns:-1"
	play(t, []scenario{
		{"it releases once", one, hold(Options{}, func(sc *scriptedClient, l *Lease) { sc.returns(l.GiveUp(sc.ctx, errors.New("hung")), l.Unlock(sc.ctx)) }), acquired + unlocked + `
			0 A x/release {secret:L,detail:hung,gave_up:true} -> ok
			0 = <nil> dmutex: lock was unlocked`},
		{"a lost response is no loss of the lock", one, hold(Options{}, unlock), resumable + unlocked + watching + `
			0 A x/release {secret:L} -> closed
			50 A x/release {secret:L} -> hangup
			100 A x/release {secret:L} -> not_held reason:"released"
			100 = <nil>`},
		{"it reports a loss that only the agent knows", one, hold(Options{}, unlock), resumable + unlocked + `
			0 A x/release {secret:L} -> not_held reason:"unknown"
			0 = lost unknown ErrLost`},
		{"it allows for a slow handshake", one, hold(Options{}, unlock), resumable + unlocked + watching + `
			0 A x/release {secret:L} -> after 1500 ok
			1500 = <nil>`},
		{"it waits five seconds for a silent agent", one, hold(Options{}, unlock), resumable + unlocked + watching + `
			0 A x/release {secret:L} -> silent
			1713-4813/1550 A x/watch ... -> silent
			5000 = unreachable(A, 5s)`},
		{"a supervised lease waits one second for an agent that observes it", one, hold(Options{Process: process}, unlock), sameHost + ",observed:true" + unlocked + watching + `
			0 A x/release {secret:L} -> silent
			1000 = unreachable(A, 1s)`},
		{"a supervised lease waits longer for an agent that cannot observe it", one, hold(Options{Process: process}, unlock), sameHost + unlocked + watching + `
			0 A x/release {secret:L} -> after 1500 ok
			1500 = <nil>`},
		{"another lease waits longer for an agent on its host", one, hold(Options{}, unlock), sameHost + unlocked + watching + `
			0 A x/release {secret:L} -> after 1500 ok
			1500 = <nil>`},
		{"it does not retry if the lease cannot survive a restart", two, hold(Options{}, unlock), acquired + unlocked + `
			0 A dial -> refused
			0 = unreachable(A, connection refused)`},
		{"it retries until the deadline", one, hold(Options{}, unlock), resumable + ",valid_ms:100" + unlocked + `
			25 A x/watch ... -> silent
			0-100/50 A x/release {secret:L} -> closed
			100 = closed`},
		{"it retries until the context is done", one, hold(Options{}, unlock), resumable + unlocked + `
			0 A x/release {secret:L} -> closed
			10 cancel
			10 = closed`},
	})
}

func TestTokenAndRegisterWaitForTheAgent(t *testing.T) {
	token := hold(Options{}, func(sc *scriptedClient, l *Lease) { sc.returns(l.Token(sc.ctx)) })
	play(t, []scenario{
		{"a known token needs no call and no context", one, hold(Options{}, func(sc *scriptedClient, l *Lease) { sc.sleepUntil(27); sc.returns(l.Token(sc.ctx)) }), acquired + ` token:"9"
			10 cancel
			25 A x/watch ... -> lease
			27 = 9 <nil>`},
		{"Token retries until there is one", one, token, acquired + watching + `
			0 A x/watch {secret:L,wait_ms:2000,token:true} -> after 2000 lease
			1713 A x/watch {secret:L} -> silent
			2000 A x/watch {secret:L,wait_ms:2000,token:true} -> closed
			2050 A x/watch {secret:L,wait_ms:2000,token:true} -> lease token:"9"
			2050 = 9 <nil>`},
		{"the lock stays held without storage", one, token, acquired + `
			0 A x/watch ... -> no_storage
			0 = 0 no_storage`},
		{"Token ends with the lease", one, token, acquired + ` valid_ms:10
			0 A x/watch ... -> closed
			10 ended: lost expired ErrLost
			10 = 0 lost expired ErrLost`},
		{"Register retries until the context is done", one, hold(Options{}, func(sc *scriptedClient, l *Lease) {
			sc.returns(l.Register(sc.ctx, wire.Command{Group: process}))
		}), acquired + watching + `
			0-50/50 A x/watch {secret:L,command:{group:{pid:7,start:8},guard:{pid:0,start:0}}} -> overloaded
			60 cancel
			60 = stop`},
	})
}

func monitor(sc *scriptedClient, l *Lease) {
	sc.sleepUntil(5)
	conn, err := l.Monitor(sc.ctx)
	if sc.sleepUntil(20); err == nil {
		defer conn.Close()
	}
	sc.returns(fmt.Sprintf("%T", conn), err, l.Deadline())
}

func TestMonitorReturnsTheSocketOfALongWatch(t *testing.T) {
	play(t, []scenario{
		{"its response extends the deadline", one, hold(Options{}, monitor), acquired + `
			5 A x/watch Connection=close {secret:L,wait_ms:86400000} -> after 5 lease valid_ms:70000
			20 = *net.pipe <nil> 1m10.005s`},
		{"without the TLS layer", secure("agent:7980"), hold(Options{}, monitor), `
			0 lookup agent -> A
			0-5/5 A dial -> tls
			0 A x/acquire ... -> lease
			5 A x/watch ... -> silent
			20 = *net.pipe <nil> 1m0s`},
		{"it fails if the agent is down", one, hold(Options{}, monitor), acquired + `
			5 A dial -> refused
			20 = <nil> connection refused 1m0s`},
		{"it fails if the agent hangs up", one, hold(Options{}, monitor), acquired + `
			5 A dial -> hangup
			20 = <nil> io: read/write on closed pipe 1m0s`},
	})
}

func setValue(write Write) func(*scriptedClient) {
	return func(sc *scriptedClient) {
		v, err := sc.SetValue(sc.ctx, "x", write, 0)
		sc.returns(string(v.Data), err)
	}
}

func TestValuesAndJobsAreUsedUnderALease(t *testing.T) {
	const released = "\n0 A x/release {secret:L} -> ok"
	value := func(sc *scriptedClient) {
		v, err := sc.Value(sc.ctx, "x", time.Minute)
		sc.returns(string(v.Data), err)
	}
	play(t, []scenario{
		{"Value acquires, reads and releases", one, value, `
			0 A x/acquire {wait_ms:60000,ttl_ms:3000,label:value,secret:s1,poll_ms:2000,token_wait_ms:250,brief:true} -> lease
			0 A GET x/value Lease-Secret=L Lease-Sequence=1 -> ok data:"NDE="
			0 = 41 <nil>` + released},
		{"a silent agent does not delay a canceled Value for long", one, value, `
			0 A x/acquire ... -> lease
			0 A GET x/value ... -> silent
			10 cancel
			10 A x/release {secret:L} -> silent
			25 A x/watch ... -> silent
			1260 =  stop`},
		{"Value takes the members' TTL if the link is too slow for a short one", one, value, `
			0-2400/1200 A x/acquire ...ttl_ms:3000,label:value,secret:s1,poll_ms:2000,token_wait_ms:250,brief:true} -> after 1200 lease valid_ms:2000,ttl_ms:3000
			3600 A x/release {secret:s1} -> ok
			3600 A x/acquire {wait_ms:56400,label:value,secret:s2,poll_ms:2000,token_wait_ms:250,brief:true} -> lease
			3600 A GET x/value ... -> ok data:"NDE="
			3600 A x/release {secret:L} -> ok
			3600 = 41 <nil>`},
		{"Value retries for one second", one, value, `
			0-1000/50 A dial -> refused
			1000 = ...refused)`},
		{"the zero Write deletes, and the lock is released after a cancellation", one, setValue(Write{If: []byte("41")}), acquired + `
			0 A PUT x/value Lease-Secret=L Lease-Sequence=1 Prefer=release {data:""} -> silent
			10 cancel
			10 A x/release {secret:L} -> ok
			10 =  stop`},
		{"a compare-and-swap without If expects no value", one, setValue(Write{Data: []byte("42"), Compare: true}), acquired + released + `
			0 A PUT x/value ... {data:NDI=,if_data:""} -> value_mismatch value:{data:"NDE="}
			0 = 41 value_mismatch ErrMismatch`},
		{"a write returns the new value", one, setValue(Write{Data: []byte("42"), TTL: 1, Compare: true, If: []byte("41")}), acquired + released + `
			0 A PUT x/value ... {data:NDI=,ttl_ms:1,if_data:NDE=} -> ok data:"NDI="
			0 = 42 <nil>`},
		{"a write that has released the lock is the last call", one, setValue(Write{Data: []byte("42")}), acquired + `
			0 A PUT x/value ...Prefer=release {data:NDI=} -> ok data:"NDI=",released:true
			0 = 42 <nil>`},
		{"a renewal that learns of that release first reports no loss", one, hold(Options{}, func(sc *scriptedClient, l *Lease) {
			_, err := l.SetValue(l.Context(), Write{Release: true})
			sc.returns(err)
		}), acquired + `
			0 A PUT x/value ... -> after 50 ok data:"",released:true
			25 A x/watch ... -> not_held reason:"released"
			50 ended: dmutex: lock was unlocked
			50 = <nil>`},
		{"the deadline does not end the wait for the response after that release", one, hold(Options{}, func(sc *scriptedClient, l *Lease) {
			_, err := l.SetValue(l.Context(), Write{Release: true})
			sc.returns(err)
		}), `
			0 A x/acquire ... -> lease valid_ms:2000,ttl_ms:3000
			0 A PUT x/value ... -> after 9000 ok data:"",released:true
			25 A x/watch ... -> not_held reason:"released"
			9000 ended: dmutex: lock was unlocked
			9000 = <nil>`},
		{"a copy of such a write reports no loss", one, setValue(Write{Data: []byte("42")}), acquired + `
			0 A PUT x/value ... -> not_held reason:"released"
			0 =  out_of_order`},
		{"a renewal reports that release if the write's response is lost", one, hold(Options{}, func(sc *scriptedClient, l *Lease) {
			_, _ = l.SetValue(l.Context(), Write{Release: true})
			sc.sleepUntil(100)
		}), acquired + `
			0 A PUT x/value ... -> hangup
			25 A x/watch ... -> not_held reason:"released"
			25 ended: lost released ErrLost`},
		{"a write is never repeated", two, setValue(Write{}), resumable + released + `
			0 A PUT x/value ... -> closed
			0 =  closed`},
		{"calls run one at a time, for 15 s at most, however short the TTL is", one, hold(Options{}, func(sc *scriptedClient, l *Lease) {
			read := func(ctx context.Context) { _, err := l.Value(ctx); sc.returns(err) }
			go read(context.Background())
			sc.sleepUntil(1)
			read(sc.ctx)
			read(context.Background())
		}), acquired + ` ttl_ms:256
			0 A GET x/value Lease-Secret=L Lease-Sequence=1 -> silent
			10 cancel
			10 = stop
			4 A x/watch ... -> not_held reason:"unknown"
			15500 = unreachable(A, 15.5s)
			15500 A GET x/value Lease-Secret=L Lease-Sequence=2 -> ok
			15500 = <nil>`},
		{"ForgetJob starts over after a restart or a duplicate", one, hold(Options{}, func(sc *scriptedClient, l *Lease) {
			sc.returns(l.ForgetJob(sc.ctx))
		}), resumable + watching + `
			0 A x/forget Lease-Secret=L Lease-Sequence=1 {} -> closed
			50 A x/forget Lease-Secret=L Lease-Sequence=2 ... -> out_of_order
			50 A x/forget Lease-Secret=L Lease-Sequence=3 ... -> ok
			50 = <nil>`},
		{"ForgetJob starts over only until the context is done", one, hold(Options{}, func(sc *scriptedClient, l *Lease) {
			sc.returns(l.ForgetJob(sc.ctx))
		}), resumable + `
			0 A x/forget ... -> closed
			10 cancel
			10 = closed`},
		{"ForgetJob repeats a duplicate only once", one, hold(Options{}, func(sc *scriptedClient, l *Lease) {
			sc.returns(l.ForgetJob(sc.ctx))
		}), resumable + `
			0-1/1 A x/forget ... -> after 1 out_of_order
			2 = out_of_order`},
		{"ForgetJob acquires, deletes and releases", one, func(sc *scriptedClient) { sc.returns(sc.ForgetJob(sc.ctx, "x", time.Second)) }, released + `
			0 A x/acquire {wait_ms:1000,... -> lease
			0 A x/forget Lease-Secret=L Lease-Sequence=1 {} -> no_storage
			0 = no_storage`},
	})
}

// The client has its own constant, so that programs do not link the protocol.
func TestPaceIsThatOfTheAgent(t *testing.T) {
	if want := proxy.Pace(time.Hour); maxPace != want {
		t.Errorf("maxPace is %v, want %v", maxPace, want)
	}
}
