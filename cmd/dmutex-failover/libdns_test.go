package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/libdns/cloudflare"
)

type entry struct {
	ID, Type, Name, Content string
	TTL                     int
}

// fakeCloudflare implements the part of Cloudflare's API that the provider uses, for the zone
// example.com.
type fakeCloudflare struct{ entries []entry }

func (s *fakeCloudflare) Do(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	differs := func(key, value string) bool { return r.URL.Query().Has(key) && r.URL.Query().Get(key) != value }
	var result any
	switch last := path.Base(r.URL.Path); {
	case r.Header.Get("Authorization") != "Bearer good":
		w.WriteHeader(http.StatusForbidden)
	case last == "zones":
		result = []entry{{ID: "zone", Name: strings.TrimSuffix(r.FormValue("name"), ".")}}
	case r.Method == http.MethodGet:
		result = slices.DeleteFunc(slices.Clone(s.entries), func(e entry) bool {
			return differs("type", e.Type) || differs("name", e.Name) || differs("content.exact", e.Content)
		})
	case r.Method == http.MethodPost:
		var e entry
		json.NewDecoder(r.Body).Decode(&e)
		e.Name = strings.TrimPrefix(e.Name+".example.com", "@.")
		result, s.entries = e, append(s.entries, e)
	case r.Method == http.MethodDelete:
		i := slices.IndexFunc(s.entries, func(e entry) bool { return e.ID == last })
		result = s.entries[i]
		s.entries = slices.Delete(s.entries, i, i+1)
	}
	err := json.NewEncoder(w).Encode(map[string]any{"result": result, "result_info": map[string]int{"per_page": 100}})
	return w.Result(), err
}

func (s *fakeCloudflare) record(t *testing.T, service *service, token string) record {
	r, err := newProviderRecord(service, "cloudflare", `{"api_token": "`+token+`"}`)
	must(t, err)
	r.(*providerRecord).provider.(*cloudflare.Provider).HTTPClient = s
	return r
}

func TestCloudflareRemovesAndRestoresAddresses(t *testing.T) {
	api := &fakeCloudflare{[]entry{{"text", "TXT", "example.com", "hello", 60}}}
	for _, s := range fourServices() {
		for _, addr := range s.Addresses {
			api.entries = append(api.entries, entry{s.Name + addr.String(), s.recordType(), s.Name, addr.String(), 77})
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
	api := &fakeCloudflare{[]entry{{"wild", "A", "*.example.com", server(1).String(), 77}}}
	for name, want := range map[string]string{"www.example.com": "does not exist", "*.example.com": ""} {
		s := testService(name, server(1))
		s.record = api.record(t, s, "good")
		_, err := s.read(t.Context())
		wantError(t, err, want)
	}
}
