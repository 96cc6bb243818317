package main

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCloudflareRemovesAndRestoresAddresses(t *testing.T) {
	api := &fakeCloudflare{entries: foreignEntries(250)}
	for _, s := range fourServices() {
		for _, addr := range s.Addresses {
			api.entries = append(api.entries, addressEntry(s, addr))
		}
	}
	for _, s := range fourServices() {
		r, first := api.record(t, s, "good"), s.Addresses[0]
		must(t, r.write(t.Context(), wantContents(t, r, zoneTTL, 0, s.Addresses...), change{action: remove, addr: first}, 1))
		must(t, r.write(t.Context(), wantContents(t, r, zoneTTL, 0, s.Addresses[1]), change{action: add, addr: first}, 2))
		wantContents(t, r, zoneTTL, 0, s.Addresses...)
	}
	r := api.record(t, testService("example.com", server(1)), "bad")
	_, err := r.read(t.Context())
	wantError(t, err, "403")
	wantError(t, r.write(t.Context(), recordContents{}, change{action: add, addr: server(1)}, 1), "403")
}

func TestCloudflareWildcardIsNotTheRecord(t *testing.T) {
	api := &fakeCloudflare{entries: []entry{{"wild", "A", "*.example.com", server(1).String(), 77, nil}}}
	for name, want := range map[string]string{"www.example.com": "does not exist", "*.example.com": ""} {
		s := testService(name, server(1))
		s.record = api.record(t, s, "good")
		_, err := s.read(t.Context())
		wantError(t, err, want)
	}
}

func TestCloudflareIsLeftAloneForAsLongAsItAsks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := testService("www.example.com", server(1))
		api := &fakeCloudflare{entries: []entry{addressEntry(s, server(1))}, blockedUntil: time.Now().Add(100 * time.Second)}
		r := api.record(t, s, "good")
		for range 10 {
			_, err := r.read(t.Context())
			wantError(t, err, "rate limit")
			time.Sleep(10 * time.Second)
		}
		wantContents(t, r, zoneTTL, 0, server(1))
		if api.refused != 1 {
			t.Errorf("Cloudflare has refused %d requests, want 1", api.refused)
		}
	})
}

func TestCloudflareNeverHasToBlockTheAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := &fakeCloudflare{reportsQuota: true}
		r := api.record(t, testService("www.example.com", server(1)), "good")
		for range 3 * cloudflareQuota {
			_, _ = r.read(t.Context())
			time.Sleep(100 * time.Millisecond)
		}
		if api.refused > 0 || api.served < cloudflareQuota {
			t.Errorf("Cloudflare has served %d requests, and refused %d", api.served, api.refused)
		}
	})
}
