package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libdns/cloudflare"
)

const cloudflareQuota = 1200

type entry struct {
	ID, Type, Name, Content string
	TTL                     int
	Data                    map[string]any
}

func addressEntry(s *service, addr netip.Addr) entry {
	return entry{s.Name + addr.String(), s.recordType(), s.Name, addr.String(), 77, nil}
}

// foreignEntries returns records of no service. The provider cannot parse the first two.
func foreignEntries(n int) []entry {
	entries := []entry{
		{"naptr", "NAPTR", "www.example.com", `10 10 "S" "SIP+D2U" "" sip.example.com.`, 60, map[string]any{"flags": "S"}},
		{"loc", "LOC", "example.com", "37 46 46.500 N 122 23 35.000 W 0.00", 60, map[string]any{"lat_seconds": 46.5}},
	}
	for len(entries) < n {
		entries = append(entries, addressEntry(testService(fmt.Sprint("other", len(entries), ".example.com"), server(9)), server(9)))
	}
	return entries
}

// fakeCloudflare implements the part of Cloudflare's API that the provider uses, for the zone example.com.
// It has the pages and the rate limit that Cloudflare documents.
type fakeCloudflare struct {
	latency      time.Duration
	reportsQuota bool // Responses have the header Ratelimit.

	mu              sync.Mutex
	entries         []entry
	recent          []time.Time
	blockedUntil    time.Time
	served, refused int
}

func (s *fakeCloudflare) RoundTrip(r *http.Request) (*http.Response, error) {
	// The provider holds a mutex while it looks up the zone, which would stop virtual time.
	if path.Base(r.URL.Path) != "zones" && s.latency > 0 {
		time.Sleep(s.latency)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	w := httptest.NewRecorder()
	var body map[string]any
	switch {
	case !s.admit(w.Header()):
		w.WriteHeader(http.StatusTooManyRequests)
	case r.Header.Get("Authorization") != "Bearer good":
		w.WriteHeader(http.StatusForbidden)
	default:
		body = s.serve(r)
	}
	err := json.NewEncoder(w).Encode(body)
	return w.Result(), err
}

func (s *fakeCloudflare) admit(header http.Header) bool {
	secondsUntil := func(t time.Time) int { return int(math.Ceil(time.Until(t).Seconds())) }
	s.recent = slices.DeleteFunc(s.recent, func(t time.Time) bool { return time.Since(t) >= cloudflareBlock })
	if len(s.recent) >= cloudflareQuota && secondsUntil(s.blockedUntil) <= 0 {
		s.blockedUntil = time.Now().Add(cloudflareBlock)
	}
	if left := secondsUntil(s.blockedUntil); left > 0 {
		s.refused++
		header.Set("Retry-After", strconv.Itoa(left))
		return false
	}
	s.served++
	s.recent = append(s.recent, time.Now())
	if s.reportsQuota {
		header.Set("Ratelimit", fmt.Sprintf(`"default";r=%d;t=%d`, cloudflareQuota-len(s.recent), secondsUntil(s.recent[0].Add(cloudflareBlock))))
	}
	return true
}

func (s *fakeCloudflare) serve(r *http.Request) map[string]any {
	query := r.URL.Query()
	differs := func(key, value string) bool { return query.Has(key) && query.Get(key) != value }
	switch last := path.Base(r.URL.Path); {
	case last == "zones":
		return map[string]any{"result": []entry{{ID: "zone", Name: strings.TrimSuffix(query.Get("name"), ".")}}}
	case r.Method == http.MethodPost:
		var e entry
		json.NewDecoder(r.Body).Decode(&e)
		e.Name = strings.TrimPrefix(e.Name+".example.com", "@.")
		e.ID = e.Name + e.Content
		s.entries = append(s.entries, e)
		return map[string]any{"result": e}
	case r.Method == http.MethodDelete:
		s.entries = slices.DeleteFunc(s.entries, func(e entry) bool { return e.ID == last })
		return map[string]any{"result": entry{ID: last}}
	}
	found := slices.DeleteFunc(slices.Clone(s.entries), func(e entry) bool {
		return differs("type", e.Type) || differs("name", e.Name) || differs("content.exact", e.Content)
	})
	page, _ := strconv.Atoi(cmp.Or(query.Get("page"), "1"))
	return map[string]any{
		"result":      found[min(len(found), (page-1)*100):min(len(found), page*100)],
		"result_info": map[string]int{"per_page": 100, "total_count": len(found)},
	}
}

func (s *fakeCloudflare) provider(t *testing.T, token string) provider {
	p, err := newProvider("cloudflare", `{"api_token": "`+token+`"}`)
	must(t, err)
	p.(*cloudflare.Provider).HTTPClient.(*cloudflareClient).http.Transport = s
	return p
}

func (s *fakeCloudflare) record(t *testing.T, service *service, token string) record {
	return &providerRecord{service, s.provider(t, token)}
}

// count returns the number of records with an address.
func (s *fakeCloudflare) count(addr netip.Addr) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.entries {
		if e.Content == addr.String() {
			n++
		}
	}
	return n
}
