package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/libdns/cloudflare"
	"github.com/libdns/libdns"
)

type provider interface {
	libdns.RecordGetter
	libdns.RecordAppender
	libdns.RecordDeleter
}

// hostedRecord is at a provider, which does not refuse a late writer.
type hostedRecord struct {
	*service
	provider provider
}

func newHostedRecord(s *service, name, settings string) (record, error) {
	p := map[string]provider{ // add yours from github.com/libdns
		"cloudflare": new(cloudflare.Provider),
	}[name]
	if p == nil {
		return nil, fmt.Errorf("provider %q is not built in: add it to libdns.go, or use exec", name)
	}
	decoder := json.NewDecoder(strings.NewReader(settings))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(p); err != nil {
		return nil, fmt.Errorf("secret-file must have the provider's settings as JSON: %w", err)
	}
	return &hostedRecord{s, p}, nil
}

func (r *hostedRecord) read(ctx context.Context) (now state, err error) {
	all, err := r.provider.GetRecords(ctx, r.Zone+".")
	for _, one := range all {
		parsed, _ := one.RR().Parse() // what fails is no address
		if a, ok := parsed.(libdns.Address); ok && a.RR().Type == r.kind() && strings.EqualFold(libdns.AbsoluteName(a.Name, r.Zone), r.Name) {
			now.addrs, now.ttl = append(now.addrs, a.IP), a.TTL
		}
	}
	return now, err
}

func (r *hostedRecord) write(ctx context.Context, was state, c change, _ uint64) error {
	address, apply := libdns.Address{Name: libdns.RelativeName(r.Name, r.Zone), IP: c.addr}, r.provider.DeleteRecords
	if c.action == add {
		address.TTL, apply = was.ttl, r.provider.AppendRecords
	}
	_, err := apply(ctx, r.Zone+".", []libdns.Record{address})
	return err
}
