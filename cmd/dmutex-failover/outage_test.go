//go:build slow

package main

import (
	"syscall"
	"testing"
	"time"
)

func fourServers() service { return service{Addresses: servers(1, 2, 3, 4)} }

func TestTheRecordIsUnchangedWhenAllServersFail(t *testing.T) {
	withService(t, testConfig(), fourServers(), func(fake *fakeService) {
		fake.failEverywhere(1, 2, 3, 4)
		fake.expectWrites(30*time.Second, "")
		if got := fake.decisions("kept"); got == 0 {
			fake.t.Error("no site has logged a warning")
		}
		fake.restore(1, 2, 3, 4)
		fake.expectWrites(time.Minute, "")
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
			cfg := testConfig()
			cfg.Failures, cfg.Timeout = tt.failures, 5*time.Second
			withService(t, cfg, fourServers(), func(fake *fakeService) {
				fake.delay(tt.latency, 2, 3, 4)
				fake.failEverywhere(1, 2, 3, 4)
				fake.expectWrites(time.Minute, "")
			})
		})
	}
}

// The sites agree that server 1 is up while they still hold down votes for the other servers.
func TestTheRecordIsUnchangedWhenRecoveryIsDetectedAtDifferentTimes(t *testing.T) {
	cfg := testConfig()
	cfg.Successes, cfg.Timeout = 1, 5*time.Second
	withService(t, cfg, fourServers(), func(fake *fakeService) {
		fake.delay(3*time.Second, 2, 3, 4)
		fake.failEverywhere(1, 2, 3, 4)
		fake.expectWrites(time.Minute, "")
		fake.restore(1, 2, 3, 4)
		fake.expectWrites(time.Minute, "")
	})
}

func TestOnlyAServerThatStaysDownAfterAnOutageIsRemoved(t *testing.T) {
	withService(t, testConfig(), fourServers(), func(fake *fakeService) {
		fake.failEverywhere(1, 2, 3, 4)
		fake.expectWrites(time.Minute, "")
		for _, n := range []byte{1, 2, 3} {
			fake.restore(n)
			fake.expectWrites(time.Second, "")
		}
		fake.expectWrites(time.Minute, "remove 4")
		fake.restore(4)
		fake.expectWrites(time.Minute, "add 4")
	})
}

func TestRemovalRequiresAgreementThatAnotherAddressIsUp(t *testing.T) {
	withTwoServers(t, testConfig(), func(fake *fakeService) {
		fake.cluster.Kill("n05")
		fake.fail(server(2), atSites(2)) // Two sites vote down, and two sites vote up.
		fake.failEverywhere(1)
		fake.expectWrites(time.Minute, "")
		fake.fail(server(2), atSites(1))
		fake.expectWrites(time.Minute, "remove 1")
	})
}

func TestAnUncheckedAddressDoesNotAllowARemoval(t *testing.T) {
	withService(t, testConfig(), service{Addresses: servers(1)}, func(fake *fakeService) {
		fake.locked(func() { fake.addrs = servers(1, 9) })
		fake.failEverywhere(1)
		fake.expectWrites(time.Minute, "")
	})
}

func TestSitesWithoutFileDescriptorsDoNotRemoveAnAddress(t *testing.T) {
	withTwoServers(t, testConfig(), func(fake *fakeService) {
		fake.locked(func() { fake.failure = dialError("socket", syscall.EMFILE) })
		fake.failEverywhere(1)
		fake.expectWrites(time.Minute, "")
	})
}
