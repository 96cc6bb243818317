package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/libdns/cloudflare"
	"github.com/libdns/libdns"
)

// provider is the part of a libdns provider that this program uses.
type provider interface {
	libdns.RecordGetter
	libdns.RecordAppender
	libdns.RecordDeleter
}

// providerRecord is a record at a DNS provider. libdns has no conditional writes, so this backend
// cannot refuse a late write.
type providerRecord struct {
	service  *service
	provider provider
}

// serviceKey marks the context of a read with its service. libdns can only list a whole zone, but the
// HTTP client of a provider may ask for less.
type serviceKey struct{}

// newProvider returns the provider that all services of a site share.
func newProvider(name, settings string) (provider, error) {
	p := map[string]provider{ // Add further providers from github.com/libdns here.
		"cloudflare": &cloudflare.Provider{HTTPClient: newCloudflareClient()},
	}[name]
	if p == nil {
		return nil, fmt.Errorf("provider %q is not built in: add it to libdns.go, or use exec", name)
	}
	decoder := json.NewDecoder(strings.NewReader(strings.TrimPrefix(settings, "\ufeff")))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(p); err != nil {
		return nil, fmt.Errorf("secret-file must contain the provider's settings as JSON: %w", err)
	}
	return p, nil
}

func (r *providerRecord) read(ctx context.Context) (current recordContents, err error) {
	all, err := r.provider.GetRecords(context.WithValue(ctx, serviceKey{}, r.service), r.service.Zone+".")
	for _, rr := range all {
		parsed, _ := rr.RR().Parse() // A record that cannot be parsed is not an address.
		a, isAddress := parsed.(libdns.Address)
		hasName := isAddress && strings.EqualFold(libdns.AbsoluteName(a.Name, r.service.Zone), r.service.Name)
		if hasName && a.RR().Type == r.service.recordType() {
			current.addrs = append(current.addrs, a.IP)
			current.ttl = a.TTL
		}
	}
	return current, err
}

func (r *providerRecord) write(ctx context.Context, previous recordContents, c change, _ uint64) error {
	address := libdns.Address{Name: libdns.RelativeName(r.service.Name, r.service.Zone), IP: c.addr}
	apply := r.provider.DeleteRecords
	if c.action == add {
		address.TTL = previous.ttl
		apply = r.provider.AppendRecords
	}
	_, err := apply(ctx, r.service.Zone+".", []libdns.Record{address})
	return err
}
