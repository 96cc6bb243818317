package client

import (
	"context"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// lock and tryLock acquire x, report the callbacks and the error, and unlock at once.
func lock(opts Options) func(*scriptedClient) {
	return func(sc *scriptedClient) { sc.finish(sc.Lock(sc.ctx, "x", sc.observe(opts))) }
}

func tryLock(sc *scriptedClient) {
	sc.finish(sc.TryLock(sc.ctx, "x", Options{MaxWait: time.Hour, Brief: true}))
}

func (sc *scriptedClient) observe(opts Options) Options {
	opts.OnWaiting = func(info *status.Error) { sc.report("OnWaiting", info.Holder) }
	opts.OnRetry = func(err error) { sc.report("OnRetry", err) }
	return opts
}

func (sc *scriptedClient) finish(l *Lease, err error) {
	if err == nil {
		err = l.Unlock(sc.ctx)
	}
	sc.returns(err)
}

func TestLockWaitsInTheQueue(t *testing.T) {
	play(t, []scenario{
		{"it polls with one secret, and renews a lease that has aged in the queue", one, lock(Options{}), `
			0-2000/2000 A x/acquire {wait_ms:86400000,secret:s1,poll_ms:2000} -> after 2000 waiting holder:"n1",no_quorum:true
			2000-4000/2000 OnWaiting n1
			4000 A x/acquire ...s1,poll_ms:2000} -> after 1000 lease valid_ms:2000
			5000 A x/acquire ...s1,poll_ms:2000} -> lease valid_ms:0
			5050 A x/acquire ...s1,poll_ms:2000} -> after 999 lease valid_ms:2000
			6049 A x/release {secret:L} -> ok
			6049 = <nil>`},
		{"a quiet waiter polls longer behind a holder", one, lock(Options{Quiet: true}), `
			0 A x/acquire ...poll_ms:2000} -> after 2000 waiting holder:"n1",holds:true
			2000 OnWaiting n1
			2000 A x/acquire ...poll_ms:15000} -> after 15000 waiting holder:"n1"
			17000 OnWaiting n1
			17000 A x/acquire ...poll_ms:2000} -> busy
			17000 = busy ErrBusy`},
		{"but not if it could turn to another agent", two, lock(Options{Quiet: true}), `
			0 A x/acquire ...poll_ms:2000} -> after 2000 waiting holder:"n1",holds:true
			2000 OnWaiting n1
			2000 A x/acquire ...poll_ms:2000} -> busy
			2000 = busy ErrBusy`},
		{"a wait does not shorten the outage that a new lease survives", one, lock(Options{}), `
			0 A x/acquire ...s1,poll_ms:2000} -> after 376 lease valid_ms:10500,ttl_ms:15000
			376 A x/acquire ...s1,poll_ms:2000} -> after 376 lease valid_ms:10500,ttl_ms:15000
			752 A x/release {secret:L} -> ok
			752 = <nil>`},
		{"a caller that cannot wait uses its lease if the repeated call fails", one, tryLock, `
			0 A x/acquire ... -> after 600 lease valid_ms:10500,ttl_ms:15000
			600 A x/acquire ... -> hangup
			600 A x/release {secret:L} -> ok
			600 = <nil>`},
		{"but not if too little of that lease is left", one, tryLock, `
			0 A x/acquire ... -> after 600 lease valid_ms:10500,ttl_ms:15000
			600 A x/acquire ... -> after 4900 hangup
			5500 = unreachable(A...`},
		{"a lock whose name a proxy has changed is released", one, tryLock, `
			0 A x/acquire ... -> lease lock:"y"
			0 A x/release {secret:s1} -> ok
			0 = bad_request`},
		{"a prompt grant needs one call", one, lock(Options{}), `
			0 A x/acquire ... -> after 375 lease valid_ms:10500,ttl_ms:15000
			375 A x/release {secret:L} -> ok
			375 = <nil>`},
		{"it sends the options", Config{Token: "t", BootID: "b", Host: "other host"}, lock(Options{Label: "l", Limit: 3, Brief: true, PrefetchToken: true, Process: process}), `
			0 A x/acquire Authorization=Bearer t {wait_ms:86400000,label:l,host:other host,limit:3,secret:s1,poll_ms:2000,token_wait_ms:250,brief:true,boot_id:b,process:{pid:7,start:8}} -> forbidden
			0 = forbidden`},
		{"a reader requests no token, and no wait exceeds a day", one, lock(Options{Shared: true, PrefetchToken: true, MaxWait: 48 * time.Hour}), `
			0 A x/acquire {wait_ms:86400000,shared:true,secret:s1,poll_ms:2000} -> no_quorum
			0 = no_quorum`},
		{"MaxWait counts from the call and is rounded up", one, lock(Options{MaxWait: 3*time.Second - 1}), `
			0 A x/acquire {wait_ms:3000,... -> after 2000 waiting
			2000 A x/acquire {wait_ms:1000,... -> after 1100 waiting
			2000-3100/1100 OnWaiting
			3100 A x/acquire {secret:s1,poll_ms:2000} -> after 499 busy
			3599 = busy ErrBusy`},
		{"each TryLock has its own secret and does not wait", one, func(sc *scriptedClient) { tryLock(sc); tryLock(sc) }, `
			0 A x/acquire {secret:s1,poll_ms:2000,brief:true} -> after 2000 waiting
			2000 A x/acquire {secret:s1,... -> busy
			2000 A x/acquire {secret:s2,... -> busy
			2000 = busy ErrBusy
			2000 = busy ErrBusy`},
		{"a canceled request is withdrawn, for 250 ms at most", two, lock(Options{}), `
			0 A x/acquire ... -> silent
			100 cancel
			100 A x/release {secret:s1} -> silent
			350 = stop`},
		{"a lease that was lost is requested again with a new secret, unless it was forced", one, lock(Options{}), `
			0 A x/acquire ...s1,poll_ms:2000} -> not_held reason:"ttl"
			0 OnRetry lost ttl ErrLost
			50 A x/acquire ...s2,poll_ms:2000} -> not_held reason:"forced"
			50 = lost forced ErrLost`},
	})
}

func TestLockRetriesWhileTheAgentIsUnavailable(t *testing.T) {
	play(t, []scenario{
		{"for two seconds if no agent has ever responded", one, lock(Options{}), `
			0-2000/50 A dial -> refused
			0-1950/50 OnRetry unreachable(A, connection refused)
			2000 = unreachable(A, connection refused)`},
		{"without a limit and with the same secret after a response", one, lock(Options{}), `
			0 A x/acquire ...s1,poll_ms:2000} -> overloaded
			0 OnRetry overloaded
			500 A x/acquire ...s1,poll_ms:2000} -> after 3000 closed
			3500 OnRetry closed
			3550 A x/acquire ...s1,poll_ms:2000} -> hangup
			3550 OnRetry unreachable(A, ...
			3600 A x/acquire ...s1,poll_ms:2000} -> silent
			8600 OnRetry unreachable(A, 5s)
			8610 cancel
			8610 A x/release {secret:s1} -> ok
			8610 = stop`},
		{"less and less often while the agent is overloaded", one, lock(Options{}), `
			0 A x/acquire ... -> overloaded
			0 OnRetry overloaded
			500 A x/acquire ... -> overloaded
			500 OnRetry overloaded
			1500 A x/acquire ... -> overloaded
			1500 OnRetry overloaded
			3500-11500/4000 A x/acquire ... -> overloaded
			3500-11500/4000 OnRetry overloaded
			15500 A x/acquire ... -> forbidden
			15500 = forbidden`},
		{"but in time for MaxWait", one, lock(Options{MaxWait: 2500 * time.Millisecond}), `
			0 A x/acquire ... -> overloaded
			0 OnRetry overloaded
			500 A x/acquire ... -> overloaded
			500 OnRetry overloaded
			1500-2500/500 A x/acquire ... -> overloaded
			1500-2000/500 OnRetry overloaded
			2500 = overloaded`},
		{"often enough to keep its place in the queue", one, lock(Options{}), `
			0-500/500 A x/acquire ... -> overloaded
			0-500/500 OnRetry overloaded
			1500 A x/acquire ... -> after 2000 waiting
			3500 OnWaiting
			3500-4500/500 A x/acquire ... -> overloaded
			3500-4500/500 OnRetry overloaded
			5000 A x/acquire ... -> forbidden
			5000 = forbidden`},
		{"also at an agent that restarts while another is overloaded", two, lock(Options{}), `
			0 A x/acquire ...s1,poll_ms:2000} -> closed
			0 B x/acquire ... -> overloaded
			0 OnRetry closed
			50-1050/500 A dial -> refused
			50-1050/500 B x/acquire ... -> overloaded
			50-1050/500 A dial -> refused
			50-1050/500 A dial -> refused
			50-1050/500 OnRetry overloaded
			1550 A x/acquire ...s1,poll_ms:2000} -> forbidden
			1550 = forbidden`},
		{"until MaxWait", one, lock(Options{MaxWait: 2500 * time.Millisecond}), `
			0-2500/50 A dial -> refused
			0-2450/50 OnRetry ...
			2500 = unreachable(A, connection refused)`},
		{"a silent agent exceeds MaxWait by half a second", one, lock(Options{MaxWait: time.Second}), `
			0 A x/acquire ... -> silent
			1500 = unreachable(A, 1.5s)`},
		{"TryLock retries for one second", one, tryLock, `
			0 A x/acquire ... -> 404 page not found
			50 A x/acquire ... -> lease secret:""
			100 A x/acquire ... -> after 850 closed
			1000 A x/acquire ... -> lease ttl_ms:0
			1000 = unreachable(A, the response is not a lease)`},
		{"TryLock does not add to an overload", one, tryLock, `
			0 A x/acquire ... -> overloaded
			0 = overloaded`},
		{"TryLock outlasts a slow agent for AgentWait", one, func(sc *scriptedClient) {
			sc.finish(sc.TryLock(sc.ctx, "x", sc.observe(Options{AgentWait: 7 * time.Second})))
		}, `
			0 A x/acquire ...s1,poll_ms:2000} -> overloaded
			0 OnRetry overloaded
			500 A x/acquire ...s1,poll_ms:2000} -> silent
			5500 OnRetry unreachable(A, 5s)
			5550 A x/acquire ...s1,poll_ms:2000} -> silent
			10550 = unreachable(A, 5s)`},
		{"half a response is no response", one, tryLock, `
			0 A x/acquire ... -> truncated
			5000 = unreachable(A, 5s)`},
	})
}

func TestLockReleasesWhatItCannotUse(t *testing.T) {
	const late = `lease valid_ms:2000,ttl_ms:3000`
	const advice = `use a nearer agent or a longer ttl) ErrTooSlow`
	limited := Options{MaxWait: 15 * time.Second}
	play(t, []scenario{
		{"after two slow repetitions", one, lock(limited), `
			0-2400/1200 A x/acquire ...s1,poll_ms:2000} -> after 1200 ` + late + `
			3600 A x/release {secret:s1} -> after 1200 ok
			4800 = unreachable(A, it responds too slowly: a response took 1.2s...was released; ` + advice},
		{"it reports no release that has failed", one, lock(limited), `
			0-2400/1200 A x/acquire ...s1,poll_ms:2000} -> after 1200 ` + late + `
			3600 A x/release {secret:s1} -> silent
			8600 = unreachable(A, ...was left to expire; ` + advice},
		{"a long wait continues after a pause", one, lock(Options{}), `
			0-2400/1200 A x/acquire ...s1,poll_ms:2000} -> after 1200 ` + late + `
			3600 A x/release {secret:s1} -> ok
			3600 OnRetry unreachable(A, ...ErrTooSlow
			13600-14800/1200 A x/acquire ...s2,poll_ms:2000} -> after 1200 ` + late + `
			16000 A x/acquire ...s2,poll_ms:2000} -> lease
			16000 A x/release {secret:L} -> ok
			16000 = <nil>`},
		{"also if the members do not extend the lease", one, lock(Options{}), `
			0-1550/50 A x/acquire ... -> lease valid_ms:0,ttl_ms:3000
			1600 A x/release {secret:s1} -> ok
			1600 OnRetry no_quorum
			11600 A x/acquire ...s2,poll_ms:2000} -> lease
			11600 A x/release {secret:L} -> ok
			11600 = <nil>`},
		{"also if all agents are slow", two, lock(Options{}), `
			0-2400/1200 A x/acquire ... -> after 1200 ` + late + `
			3600 A x/release {secret:s1} -> ok
			3600-6000/1200 B x/acquire ... -> after 1200 ` + late + `
			7200 B x/release {secret:s2} -> ok
			7200 OnRetry unreachable(A, ...ErrTooSlow
			8000 cancel
			8000 = stop`},
		{"LockAll keeps no lock during the pause", one, lockAll(Options{}), `
			0 A a/acquire ... -> lease
			0-2400/1200 A b/acquire ... -> after 1200 ` + late + `
			25 A a/watch ... -> silent
			1713-3263/1550 A a/watch ... -> silent
			3600 A b/release {secret:s2} -> ok
			3600 A a/release {secret:L} -> ok
			13600 A a/acquire ... -> busy
			13600 = 0 busy ErrBusy <nil>`},
		{"not after one", one, lock(Options{}), `
			0-2900/2900 A x/acquire ...s1,poll_ms:2000} -> after 2900 ` + late + `
			5800 A x/acquire ...s1,poll_ms:2000} -> ` + late + `
			5800 A x/release {secret:L} -> ok
			5800 = <nil>`},
		{"MaxWait does not hide the cause", one, lock(Options{MaxWait: 2 * time.Second}), `
			0-2600/1300 A x/acquire ... -> after 1300 ` + late + `
			3900 A x/release {secret:s1} -> ok
			3900 = unreachable(A, ...ErrTooSlow`},
		{"TryLock needs only one", one, tryLock, `
			0-2000/2000 A x/acquire ... -> after 2000 ` + late + `
			4000 A x/release {secret:s1} -> ok
			4000 = unreachable(A, ...ErrTooSlow`},
		{"also if each lease ends before its repetition arrives", one, lock(Options{MaxWait: 20 * time.Second}), `
			0 A x/acquire ...s1,poll_ms:2000} -> after 4000 ` + late + `
			4000 A x/acquire ...s1,poll_ms:2000} -> after 4000 not_held reason:"ttl"
			8000 OnRetry lost ttl ErrLost
			8050 A x/acquire ...s2,poll_ms:2000} -> after 4000 ` + late + `
			12050 A x/acquire ...s2,poll_ms:2000} -> after 4000 not_held reason:"ttl"
			16050 A x/release {secret:s2} -> ok
			16050 = unreachable(A, ...ErrTooSlow`},
		{"it turns to the next agent", two, lock(Options{}), `
			0-2400/1200 A x/acquire ...s1,poll_ms:2000} -> after 1200 ` + late + `
			3600 A x/release {secret:s1} -> ok
			3600 B x/acquire ...s2,poll_ms:2000} -> lease
			3600 B x/release {secret:L} -> ok
			3600 = <nil>`},
		{"it does not blame a fast link", one, lock(limited), `
			0-1550/50 A x/acquire ... -> lease valid_ms:0,ttl_ms:3000
			1600 A x/release {secret:s1} -> ok
			1600 = no_quorum`},
		{"TryLock makes no third request", one, tryLock, `
			0-50/50 A x/acquire ... -> not_held reason:"expired"
			50 = lost expired ErrLost`},
		{"TryLockAll makes no third attempt", one, func(sc *scriptedClient) { sc.returns(sc.TryLockAll(sc.ctx, map[string]Options{"a": {}, "b": {}})) }, `
			0-10/10 A a/acquire ... -> lease valid_ms:10
			0-10/10 A b/acquire ... -> silent
			10-20/10 A b/release ... -> ok
			10-20/10 A a/release {secret:L} -> ok
			20 = [] lost expired ErrLost`},
		{"LockAll keeps no lock while the calls for the next one time out", one, lockAll(Options{}), `
			0 A a/acquire ... -> lease
			0 A b/acquire ... -> silent
			25 A a/watch ... -> silent
			1713-4813/1550 A a/watch ... -> silent
			5000 A b/release {secret:s2} -> ok
			5000 A a/release {secret:L} -> ok
			5050 A a/acquire ... -> busy
			5050 = 0 busy ErrBusy <nil>`},
	})
}

func TestLockTurnsToTheNextAgent(t *testing.T) {
	play(t, []scenario{
		{"at once and with the same secret if the agent has stopped", three, lock(Options{}), `
			0 A x/acquire ...s1,poll_ms:2000} -> after 1 hangup
			1 A dial -> refused
			1 B x/acquire ...s1,poll_ms:2000} -> after 1 closed
			2 C x/acquire ...s1,poll_ms:2000} -> lease
			2 C x/release {secret:L} -> ok
			2 = <nil>`},
		{"with a withdrawal and a new secret if the agent is silent or has no quorum", two, lock(Options{}), `
			0 A x/acquire ...s1,poll_ms:2000} -> silent
			3000 A x/release {secret:s1} -> silent
			3000 B x/acquire ...s2,poll_ms:2000} -> after 2000 waiting no_quorum:true
			5000 OnWaiting
			5000 B x/release {secret:s2} -> silent
			5000 OnRetry waiting
			5050 B x/acquire ...s3,poll_ms:2000} -> busy
			5050 = busy ErrBusy`},
		{"it keeps waiting if no agent has a quorum", two, lock(Options{}), `
			0 A x/acquire ... -> no_quorum
			0 B x/acquire ... -> waiting no_quorum:true
			0 OnWaiting
			0 B x/release {secret:s1} -> ok
			0 OnRetry no_quorum
			50 A x/acquire ... -> busy
			50 = busy ErrBusy`},
		{"not while the agent is about to decide", two, tryLock, `
			0 A x/acquire ... -> after 2000 waiting no_quorum:true
			2000 A x/acquire ... -> busy
			2000 = busy ErrBusy`},
		{"it asks each agent, and reports the first one that has responded", three, tryLock, `
			0 A x/acquire ... -> silent
			3000 A x/release {secret:s1} -> ok
			3000 B x/acquire ... -> config_mismatch
			3000 C x/acquire ... -> no_quorum
			3000 = config_mismatch`},
		{"it retries if any agent may recover, but not after an error that all would share", two, lock(Options{}), `
			0-50/50 A x/acquire ... -> no_quorum
			0 B x/acquire ... -> closed
			0 OnRetry no_quorum
			50 B x/acquire ... -> unauthorized
			50 = unauthorized`},
		{"concurrent calls skip no agent", three, func(sc *scriptedClient) { go tryLock(sc); sc.sleepUntil(1); tryLock(sc) }, `
			0-1/1 A x/acquire ... -> after 5 closed
			5-6/1 B x/acquire ... -> busy
			5-6/1 = busy ErrBusy`},
		{"an agent that works ends the round", two, lock(Options{}), `
			0 A x/acquire ... -> config_mismatch
			0 B x/acquire ... -> after 2000 waiting
			2000 OnWaiting
			2000 B x/acquire ... -> no_quorum
			2000 A x/acquire ... -> config_mismatch
			2000 = no_quorum`},
	})
}

// lockAll acquires a and b, reports the error, and unlocks at once.
func lockAll(opts Options) func(*scriptedClient) {
	return func(sc *scriptedClient) {
		leases, err := sc.LockAll(sc.ctx, map[string]Options{"b": opts, "a": opts})
		sc.returns(len(leases), err, leases.Unlock(sc.ctx))
	}
}

func TestLockAllHoldsAllLocksOrNone(t *testing.T) {
	const restart = `
			27 A b/release {secret:s2} -> ok
			27 A a/release {secret:L} -> ok
			27 A a/acquire ...s3,poll_ms:2000} -> busy
			27 = 0 busy ErrBusy <nil>`
	const waitsForB = `
			0 A a/acquire ... -> lease
			0 A b/acquire ... -> silent`
	play(t, []scenario{
		{"it acquires in order within one MaxWait, and unlocks all at once", one, lockAll(Options{MaxWait: time.Second}), `
			0 A a/acquire {wait_ms:1000,... -> after 5 lease
			5 A b/acquire {wait_ms:995,... -> after 5 lease
			10 A b/release {secret:L} -> after 5 not_held reason:"ttl"
			10 A a/release {secret:L} -> after 5 ok
			15 = 2 <nil> lost ttl ErrLost`},
		{"TryLockAll releases after an error", one, func(sc *scriptedClient) { sc.returns(sc.TryLockAll(sc.ctx, map[string]Options{"a": {}, "b": {}})) }, `
			0 A a/acquire {secret:s1,poll_ms:2000} -> lease
			0 A b/acquire {secret:s2,poll_ms:2000} -> busy
			0 A a/release {secret:L} -> ok
			0 = [] busy ErrBusy`},
		{"it releases after a cancellation", one, lockAll(Options{}), waitsForB + `
			10 cancel
			10 A b/release {secret:s2} -> ok
			10 A a/release {secret:L} -> ok
			10 = 0 stop <nil>`},
		{"a silent agent does not delay a cancellation for long", one, lockAll(Options{}), waitsForB + `
			10 cancel
			10 A b/release {secret:s2} -> ok
			10 A a/release {secret:L} -> silent
			25 A a/watch ... -> silent
			1260 = 0 stop <nil>`},
		{"all releases share one limit", one, func(sc *scriptedClient) {
			sc.returns(sc.LockAll(sc.ctx, map[string]Options{"a": {}, "b": {}, "c": {}}))
		}, `
			0 A a/acquire ... -> lease
			0 A b/acquire ... -> lease
			0 A c/acquire ... -> silent
			10 cancel
			10 A c/release {secret:s3} -> ok
			10 A b/release {secret:L} -> silent
			25 A /v1/renew ... -> silent
			10 A a/release {secret:L} -> silent
			1260 = [] stop`},
		{"a silent agent does not delay the next one for long", two, lockAll(Options{}), `
			0 A a/acquire ... -> lease
			0 A b/acquire ... -> config_mismatch
			0 A a/release {secret:L} -> silent
			25 A a/watch ... -> silent
			1250 B a/acquire ... -> busy
			1250 = 0 busy ErrBusy <nil>`},
		{"it begins again if an earlier lock is lost", one, lockAll(Options{}), waitsForB + `
			25 A a/watch ... -> after 2 not_held reason:"forced"` + restart},
		{"it begins again if a lock other than the first is lost", one, func(sc *scriptedClient) {
			sc.returns(sc.LockAll(sc.ctx, map[string]Options{"a": {}, "b": {}, "c": {}}))
		}, `
			0 A a/acquire ... -> lease
			0 A b/acquire ... -> lease valid_ms:10
			0 A c/acquire ... -> silent
			10 A c/release {secret:s3} -> ok
			10 A b/release {secret:L} -> ok
			10 A a/release {secret:L} -> ok
			10 A a/acquire ... -> busy
			10 = [] busy ErrBusy`},
		{"it begins again if the agent drains", one, lockAll(Options{}), waitsForB + `
			25 A a/watch ... -> after 2 lease step_down:{"draining":true}` + restart},
		{"it begins again if a supervised lease has passed its deadline", one, lockAll(Options{Process: process}), `
			0 A a/acquire ... -> lease valid_ms:10
			0 A b/acquire ... -> after 10 lease
			10 A b/release {secret:L} -> ok
			10 A a/release {secret:L} -> ok
			10 A a/acquire ... -> busy
			10 = 0 busy ErrBusy <nil>`},
		{"it begins again at the next agent, and asks each agent once", two, lockAll(Options{}), `
			0 A a/acquire ... -> lease
			0 A b/acquire ... -> config_mismatch
			0 A a/release {secret:L} -> ok
			0 B a/acquire ... -> no_quorum
			0 = 0 config_mismatch <nil>`},
		{"it stays with its agent when another call turns away", two, func(sc *scriptedClient) { go lockAll(Options{})(sc); sc.sleepUntil(1); tryLock(sc) }, `
			0 A a/acquire ... -> after 5 lease
			1 A x/acquire ... -> no_quorum
			1 B x/acquire ... -> busy
			1 = busy ErrBusy
			5 A b/acquire ... -> not_held reason:"ttl"
			30 A a/watch ... -> silent
			55 A b/acquire ... -> busy
			55 A a/release {secret:L} -> ok
			55 = 0 busy ErrBusy <nil>`},
		{"it needs a lock", one, func(sc *scriptedClient) { ls, err := sc.LockAll(sc.ctx, nil); sc.returns(err, ls.Context().Err()) }, `
			0 = bad_request context canceled`},
		{"the context ends with the first lease", one, func(sc *scriptedClient) {
			leases, _ := sc.LockAll(sc.ctx, map[string]Options{"a": {}, "b": {}})
			<-leases.Context().Done()
			sc.returns(context.Cause(leases.Context()), leases.Context().Value(epoch), leases[0].Unlock(sc.ctx))
		}, `
			0 A a/acquire ... -> lease
			0 A b/acquire ... -> lease valid_ms:10
			10 A a/release {secret:L} -> ok
			10 = lost expired ErrLost inherited <nil>`},
	})
}
