//go:build slow

package main

import (
	"testing"
	"time"
)

func primaryAndStandby() service { return service{Addresses: servers(1), Standby: servers(8)} }

// The order of the writes shows that the record is never empty.
func TestAStandbyIsPublishedOnlyWhileNoPrimaryIsUp(t *testing.T) {
	s := service{Addresses: servers(1, 2), Standby: servers(8, 9)}
	withService(t, testConfig(), s, func(h *harness) {
		h.expectWrites(time.Minute, "")
		h.failAll(1)
		h.expectWrites(time.Minute, "remove 1")
		h.failAll(2)
		h.expectWrites(time.Minute, "add 8, remove 2, add 9")
		h.restore(1)
		h.expectWrites(time.Minute, "add 1, remove 8, remove 9")
	})
}

func TestOnlyAStandbyThatIsUpIsPublished(t *testing.T) {
	s := service{Addresses: servers(1), Standby: servers(8, 9)}
	withService(t, testConfig(), s, func(h *harness) {
		h.failAll(1, 8, 9)
		h.expectWrites(time.Minute, "")
		h.restore(9)
		h.expectWrites(time.Minute, "add 9, remove 1")
		h.failAll(9)
		h.expectWrites(time.Minute, "")
		h.restore(8)
		h.expectWrites(time.Minute, "add 8, remove 9")
	})
}

func TestAStandbyIsNotPublishedWhileTheSitesDisagreeAboutAPrimary(t *testing.T) {
	withService(t, testConfig(), primaryAndStandby(), func(h *harness) {
		h.Kill("n05")
		h.fail(1, 2) // Two sites vote down, and two sites vote up.
		h.expectWrites(time.Minute, "")
		h.fail(1, 3)
		h.expectWrites(time.Minute, "add 8, remove 1")
		h.fail(1, 2)
		h.expectWrites(time.Minute, "")
		h.fail(1, 1)
		h.expectWrites(time.Minute, "add 1, remove 8")
	})
}

func TestAStandbyThatWasAddedByHandIsWithdrawn(t *testing.T) {
	withService(t, testConfig(), primaryAndStandby(), func(h *harness) {
		h.locked(func() { h.addrs = servers(1, 8) })
		h.expectWrites(2*time.Minute, "remove 8")
	})
}

// The sites still hold down votes for the primary when they agree that the standby is up.
func TestAStandbyIsNotPublishedWhenItsRecoveryIsDetectedFirst(t *testing.T) {
	cfg := testConfig()
	cfg.Successes, cfg.Timeout = 1, 5*time.Second
	withService(t, cfg, primaryAndStandby(), func(h *harness) {
		h.delay(4*time.Second, 1)
		h.failAll(1, 8)
		h.expectWrites(time.Minute, "")
		h.restore(1, 8)
		h.expectWrites(time.Minute, "")
	})
}

func TestAStandbyStaysWhenThePrimaryFailsDuringFailback(t *testing.T) {
	cfg := testConfig()
	cfg.Timeout = 5 * time.Second
	withService(t, cfg, primaryAndStandby(), func(h *harness) {
		h.failAll(1)
		h.expectWrites(time.Minute, "add 8, remove 1")
		h.locked(func() { h.writeDelay = 2 * time.Second })
		h.restore(1)
		h.expectWrites(4*time.Second, "") // A site is now adding the primary.
		h.delay(time.Hour, 1)             // The up votes stand until the checks time out.
		h.expectWrites(time.Minute, "add 1, remove 1")
	})
}
