package main

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// dynamicRecord is changed by dynamic updates (RFC 2136), signed with TSIG. A TXT record beside it has the
// fencing token of the last writer.
type dynamicRecord struct {
	*service
	server                 string
	algorithm, key, secret string
}

func newDynamicRecord(s *service, server, key string) (record, error) {
	if _, _, err := net.SplitHostPort(server); err != nil {
		server = net.JoinHostPort(server, "53")
	}
	parts := strings.Split(strings.TrimSpace(key), ":")
	_, err := base64.StdEncoding.DecodeString(parts[len(parts)-1])
	if err != nil || len(parts) != 3 || !slices.Contains([]string{"hmac-sha256", "hmac-sha384", "hmac-sha512"}, parts[0]) {
		return nil, errors.New("secret-file must have one line such as hmac-sha256:KEYNAME:BASE64")
	}
	return &dynamicRecord{s, server, dns.Fqdn(parts[0]), dns.CanonicalName(parts[1]), parts[2]}, nil
}

func (r *dynamicRecord) read(ctx context.Context) (now state, err error) {
	question := new(dns.Msg).SetQuestion(r.fence(0).Header().Name, dns.TypeTXT)
	fence := meanwhile(func() ([]dns.RR, error) { return r.exchange(ctx, question) })
	answer, err := r.exchange(ctx, new(dns.Msg).SetQuestion(dns.Fqdn(r.Name), dns.StringToType[r.kind()]))
	for _, rr := range answer {
		addr, err := netip.ParseAddr(dns.Field(rr, 1))
		if err != nil {
			return now, fmt.Errorf("found %s: use the name that has the addresses", rr)
		}
		now.addrs, now.ttl = append(now.addrs, addr), time.Duration(rr.Header().Ttl)*time.Second
	}
	answer, fenceErr := fence()
	for _, rr := range answer { // before the first write, a wildcard may answer with something else
		now.token, _ = strconv.ParseUint(dns.Field(rr, 1), 10, 64)
	}
	return now, cmp.Or(err, fenceErr)
}

// write sends one update, which the server applies only if addresses and token are still as they were read.
// The addresses alone would not do: they may have been changed, and changed back.
func (r *dynamicRecord) write(ctx context.Context, was state, c change, token uint64) error {
	if was.token >= token {
		return fmt.Errorf("token %d is too old: %s has %d; delete that record if another cluster wrote it", token, r.fence(0).Header().Name, was.token)
	}
	update := new(dns.Msg).SetUpdate(dns.Fqdn(r.Zone))
	for _, addr := range was.addrs {
		update.Used([]dns.RR{r.address(addr, 0)})
	}
	if was.token == 0 {
		update.RRsetNotUsed([]dns.RR{r.fence(0)})
	} else {
		update.Used([]dns.RR{r.fence(was.token)})
	}
	update.RemoveRRset([]dns.RR{r.fence(0)})
	update.Insert([]dns.RR{r.fence(token)})
	if c.action == add {
		update.Insert([]dns.RR{r.address(c.addr, was.ttl)})
	} else {
		update.Remove([]dns.RR{r.address(c.addr, 0)})
	}
	_, err := r.exchange(ctx, update)
	return err
}

func (r *dynamicRecord) fence(token uint64) dns.RR {
	name := dns.CanonicalName("_dmutex-" + r.kind() + "." + r.Name)
	return &dns.TXT{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeTXT}, Txt: []string{strconv.FormatUint(token, 10)}}
}

func (r *dynamicRecord) address(addr netip.Addr, ttl time.Duration) dns.RR {
	header := dns.RR_Header{Name: dns.Fqdn(r.Name), Rrtype: dns.StringToType[r.kind()], Ttl: uint32(ttl.Seconds())}
	if addr.Is4() {
		return &dns.A{Hdr: header, A: addr.AsSlice()}
	}
	return &dns.AAAA{Hdr: header, AAAA: addr.AsSlice()}
}

// exchange signs a message, and trusts only a signed answer.
func (r *dynamicRecord) exchange(ctx context.Context, m *dns.Msg) ([]dns.RR, error) {
	client := dns.Client{Net: "tcp", Timeout: patience, TsigSecret: map[string]string{r.key: r.secret}}
	conn, err := client.DialContext(ctx, r.server)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // the client heeds only deadlines
	answer, _, err := client.ExchangeWithConnContext(ctx, m.SetTsig(r.key, r.algorithm, 300, time.Now().Unix()), conn)
	switch {
	case answer != nil && (answer.Rcode == dns.RcodeNotAuth || answer.Rcode == dns.RcodeRefused):
		return nil, fmt.Errorf("%s answers %s: check the key, what it may update, the zone and the clocks", r.server, dns.RcodeToString[answer.Rcode])
	case err != nil:
		return nil, err
	case answer.Rcode == dns.RcodeNXRrset, answer.Rcode == dns.RcodeYXRrset:
		return nil, errors.New("refused: somebody has changed the record meanwhile")
	case answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError:
		return nil, fmt.Errorf("%s answers %s", r.server, dns.RcodeToString[answer.Rcode])
	case answer.IsTsig() == nil:
		return nil, fmt.Errorf("%s has not signed its answer: is it the zone's primary server?", r.server)
	}
	return answer.Answer, nil
}
