package main

import (
	"testing"
	"time"
)

func primaryAndStandby() service { return service{Addresses: servers(1), Standby: servers(8)} }

// The order of the writes shows that the record is never empty.
func TestAStandbyIsPublishedOnlyWhileNoPrimaryIsUp(t *testing.T) {
	s := service{Addresses: servers(1, 2), Standby: servers(8, 9)}
	withService(t, usual(), s, func(w *world) {
		w.want(time.Minute, "")
		w.failAll(1)
		w.want(time.Minute, "remove 1")
		w.failAll(2)
		w.want(time.Minute, "add 8, remove 2, add 9")
		w.restore(1)
		w.want(time.Minute, "add 1, remove 8, remove 9")
	})
}

func TestOnlyAStandbyThatIsUpIsPublished(t *testing.T) {
	s := service{Addresses: servers(1), Standby: servers(8, 9)}
	withService(t, usual(), s, func(w *world) {
		w.failAll(1, 8, 9)
		w.want(time.Minute, "")
		w.restore(9)
		w.want(time.Minute, "add 9, remove 1")
		w.failAll(9)
		w.want(time.Minute, "")
		w.restore(8)
		w.want(time.Minute, "add 8, remove 9")
	})
}

func TestAStandbyIsNotPublishedWhileTheSitesDisagreeAboutAPrimary(t *testing.T) {
	withService(t, usual(), primaryAndStandby(), func(w *world) {
		w.Kill("n05")
		w.fail(1, 2) // Two sites vote down, and two sites vote up.
		w.want(time.Minute, "")
		w.fail(1, 3)
		w.want(time.Minute, "add 8, remove 1")
		w.fail(1, 2)
		w.want(time.Minute, "")
		w.fail(1, 1)
		w.want(time.Minute, "add 1, remove 8")
	})
}

func TestAStandbyThatWasAddedByHandIsWithdrawn(t *testing.T) {
	withService(t, usual(), primaryAndStandby(), func(w *world) {
		w.do(func() { w.addrs = servers(1, 8) })
		w.want(2*time.Minute, "remove 8")
	})
}

// The sites still hold down votes for the primary when they agree that the standby is up.
func TestAStandbyIsNotPublishedWhenItsRecoveryIsDetectedFirst(t *testing.T) {
	cfg := usual()
	cfg.Successes, cfg.Timeout = 1, 5*time.Second
	withService(t, cfg, primaryAndStandby(), func(w *world) {
		w.delay(4*time.Second, 1)
		w.failAll(1, 8)
		w.want(time.Minute, "")
		w.restore(1, 8)
		w.want(time.Minute, "")
	})
}

func TestAStandbyStaysWhenThePrimaryFailsDuringFailback(t *testing.T) {
	cfg := usual()
	cfg.Timeout = 5 * time.Second
	withService(t, cfg, primaryAndStandby(), func(w *world) {
		w.failAll(1)
		w.want(time.Minute, "add 8, remove 1")
		w.do(func() { w.slow = 2 * time.Second })
		w.restore(1)
		w.want(4*time.Second, "") // A site is now adding the primary.
		w.delay(time.Hour, 1)     // The up votes stand until the checks time out.
		w.want(time.Minute, "add 1, remove 1")
	})
}
