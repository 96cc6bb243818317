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
	withService(t, testConfig(), s, func(fake *fakeService) {
		fake.expectWrites(time.Minute, "")
		fake.failEverywhere(1)
		fake.expectWrites(time.Minute, "remove 1")
		fake.failEverywhere(2)
		fake.expectWrites(time.Minute, "add 8, remove 2, add 9")
		fake.restore(1)
		fake.expectWrites(time.Minute, "add 1, remove 8, remove 9")
	})
}

func TestOnlyAStandbyThatIsUpIsPublished(t *testing.T) {
	s := service{Addresses: servers(1), Standby: servers(8, 9)}
	withService(t, testConfig(), s, func(fake *fakeService) {
		fake.failEverywhere(1, 8, 9)
		fake.expectWrites(time.Minute, "")
		fake.restore(9)
		fake.expectWrites(time.Minute, "add 9, remove 1")
		fake.failEverywhere(9)
		fake.expectWrites(time.Minute, "")
		fake.restore(8)
		fake.expectWrites(time.Minute, "add 8, remove 9")
	})
}

func TestAStandbyIsNotPublishedWhileTheSitesDisagreeAboutAPrimary(t *testing.T) {
	withService(t, testConfig(), primaryAndStandby(), func(fake *fakeService) {
		fake.cluster.Kill("n05")
		fake.fail(server(1), atSites(2)) // Two sites vote down, and two sites vote up.
		fake.expectWrites(time.Minute, "")
		fake.fail(server(1), atSites(3))
		fake.expectWrites(time.Minute, "add 8, remove 1")
		fake.fail(server(1), atSites(2))
		fake.expectWrites(time.Minute, "")
		fake.fail(server(1), atSites(1))
		fake.expectWrites(time.Minute, "add 1, remove 8")
	})
}

func TestAStandbyThatWasAddedByHandIsWithdrawn(t *testing.T) {
	withService(t, testConfig(), primaryAndStandby(), func(fake *fakeService) {
		fake.locked(func() { fake.addrs = servers(1, 8) })
		fake.expectWrites(2*time.Minute, "remove 8")
	})
}

// The sites still hold down votes for the primary when they agree that the standby is up.
func TestAStandbyIsNotPublishedWhenItsRecoveryIsDetectedFirst(t *testing.T) {
	cfg := testConfig()
	cfg.Successes, cfg.Timeout = 1, 5*time.Second
	withService(t, cfg, primaryAndStandby(), func(fake *fakeService) {
		fake.delay(4*time.Second, 1)
		fake.failEverywhere(1, 8)
		fake.expectWrites(time.Minute, "")
		fake.restore(1, 8)
		fake.expectWrites(time.Minute, "")
	})
}

func TestAStandbyStaysWhenThePrimaryFailsDuringFailback(t *testing.T) {
	cfg := testConfig()
	cfg.Timeout = 5 * time.Second
	withService(t, cfg, primaryAndStandby(), func(fake *fakeService) {
		fake.failEverywhere(1)
		fake.expectWrites(time.Minute, "add 8, remove 1")
		fake.locked(func() { fake.writeDelay = 2 * time.Second })
		fake.restore(1)
		fake.expectWrites(4*time.Second, "") // A site is now adding the primary.
		fake.delay(time.Hour, 1)             // The up votes stand until the checks time out.
		fake.expectWrites(time.Minute, "add 1, remove 1")
	})
}
