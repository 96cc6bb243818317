package main

import (
	"syscall"
	"testing"
	"time"
)

func fourServers() service { return service{Addresses: servers(1, 2, 3, 4)} }

func TestTheRecordIsUnchangedWhenAllServersFail(t *testing.T) {
	withService(t, usual(), fourServers(), func(w *world) {
		w.failAll(1, 2, 3, 4)
		w.want(30*time.Second, "")
		if got := w.decisions("kept"); got < 5 {
			w.t.Errorf("the sites logged %v warnings, want at least one from each of the 5 sites", got)
		}
		w.restore(1, 2, 3, 4)
		w.want(time.Minute, "")
	})
}

// The sites agree that server 1 is down while they still hold up votes for the other servers.
func TestTheRecordIsUnchangedWhenAnOutageIsDetectedAtDifferentTimes(t *testing.T) {
	for name, tt := range map[string]struct {
		failures int
		latency  time.Duration
	}{
		"the other servers fail one interval later": {1, time.Second},
		"the checks of the other servers time out":  {3, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := usual()
			cfg.Failures, cfg.Timeout = tt.failures, 5*time.Second
			withService(t, cfg, fourServers(), func(w *world) {
				w.delay(tt.latency, 2, 3, 4)
				w.failAll(1, 2, 3, 4)
				w.want(time.Minute, "")
			})
		})
	}
}

// The sites agree that server 1 is up while they still hold down votes for the other servers.
func TestTheRecordIsUnchangedWhenRecoveryIsDetectedAtDifferentTimes(t *testing.T) {
	cfg := usual()
	cfg.Successes, cfg.Timeout = 1, 5*time.Second
	withService(t, cfg, fourServers(), func(w *world) {
		w.delay(3*time.Second, 2, 3, 4)
		w.failAll(1, 2, 3, 4)
		w.want(time.Minute, "")
		w.restore(1, 2, 3, 4)
		w.want(time.Minute, "")
	})
}

func TestOnlyAServerThatStaysDownAfterAnOutageIsRemoved(t *testing.T) {
	withService(t, usual(), fourServers(), func(w *world) {
		w.failAll(1, 2, 3, 4)
		w.want(time.Minute, "")
		for _, n := range []byte{1, 2, 3} {
			w.restore(n)
			w.want(time.Second, "")
		}
		w.want(time.Minute, "remove 4")
		w.restore(4)
		w.want(time.Minute, "add 4")
	})
}

func TestRemovalRequiresAgreementThatAnotherAddressIsUp(t *testing.T) {
	inWorld(t, usual(), func(w *world) {
		w.Kill("n05")
		w.fail(2, 2) // Two sites vote down, and two sites vote up.
		w.failAll(1)
		w.want(time.Minute, "")
		w.fail(2, 1)
		w.want(time.Minute, "remove 1")
	})
}

func TestAnUncheckedAddressDoesNotAllowARemoval(t *testing.T) {
	withService(t, usual(), service{Addresses: servers(1)}, func(w *world) {
		w.do(func() { w.addrs = servers(1, 9) })
		w.failAll(1)
		w.want(time.Minute, "")
	})
}

func TestSitesWithoutFileDescriptorsDoNotRemoveAnAddress(t *testing.T) {
	inWorld(t, usual(), func(w *world) {
		w.do(func() { w.failure = dialError("socket", syscall.EMFILE) })
		w.failAll(1)
		w.want(time.Minute, "")
	})
}
