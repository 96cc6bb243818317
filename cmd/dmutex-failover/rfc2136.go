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

// rfc2136Record is a record on a DNS server that accepts dynamic updates (RFC 2136), signed with
// TSIG. A separate TXT record stores the fencing token of the last write.
type rfc2136Record struct {
	service                *service
	server                 string
	algorithm, key, secret string
}

func newRFC2136Record(s *service, server, key string) (record, error) {
	if _, _, err := net.SplitHostPort(server); err != nil {
		server = net.JoinHostPort(server, "53")
	}
	parts := strings.Split(strings.TrimSpace(key), ":")
	_, err := base64.StdEncoding.DecodeString(parts[len(parts)-1])
	knownAlgorithm := slices.Contains([]string{"hmac-sha256", "hmac-sha384", "hmac-sha512"}, parts[0])
	if err != nil || len(parts) != 3 || !knownAlgorithm {
		return nil, errors.New("secret-file must contain one line such as hmac-sha256:KEYNAME:BASE64")
	}
	return &rfc2136Record{s, server, dns.Fqdn(parts[0]), dns.CanonicalName(parts[1]), parts[2]}, nil
}

func (r *rfc2136Record) read(ctx context.Context) (current recordContents, err error) {
	fence := async(func() (uint64, error) { return r.readToken(ctx) })
	answer, err := r.lookup(ctx, dns.Fqdn(r.service.Name), dns.StringToType[r.service.recordType()])
	for _, rr := range answer {
		addr, err := netip.ParseAddr(dns.Field(rr, 1))
		if err != nil {
			return current, fmt.Errorf("found %s: configure the name that has the address records, not an alias", rr)
		}
		current.addrs = append(current.addrs, addr)
		current.ttl = time.Duration(rr.Header().Ttl) * time.Second
	}
	token, fenceErr := fence()
	current.token = token
	return current, cmp.Or(err, fenceErr)
}

// readToken returns the fencing token of the last write, or zero before the first write.
func (r *rfc2136Record) readToken(ctx context.Context) (uint64, error) {
	name := r.fence(0).Header().Name
	answer, err := r.lookup(ctx, name, dns.TypeTXT)
	if len(answer) == 0 {
		return 0, err
	}
	token, _ := strconv.ParseUint(dns.Field(answer[0], 1), 10, 64) // An error gives a token that is rejected below.
	if token == 0 || len(answer) > 1 || !dns.IsDuplicate(answer[0], r.fence(token)) {
		return 0, fmt.Errorf("%s is not a fencing token: delete that record", name)
	}
	return token, nil
}

// lookup returns the records that the zone has under a name. It omits those that the server would
// make up from a wildcard, because an update does not see them.
//
// A wildcard that covers the name also covers all names below it. If the name exists, no wildcard
// covers a name below its child "*" (RFC 4592, section 3.3.1).
func (r *rfc2136Record) lookup(ctx context.Context, name string, recordType uint16) ([]dns.RR, error) {
	probe := async(func() ([]dns.RR, error) {
		return r.exchange(ctx, new(dns.Msg).SetQuestion("_.*."+name, recordType))
	})
	answer, err := r.exchange(ctx, new(dns.Msg).SetQuestion(name, recordType))
	below, probeErr := probe()
	if probeErr != nil || len(below) > 0 {
		return nil, probeErr
	}
	return answer, err
}

// write sends one update. The server applies it only if the addresses and the token are unchanged
// since they were read. Comparing the addresses alone would not be enough, because they may have
// been changed and then restored.
func (r *rfc2136Record) write(ctx context.Context, previous recordContents, c change, token uint64) error {
	if previous.token >= token {
		return fmt.Errorf("fencing token %d is too old: %s has %d; delete that record if another cluster wrote it",
			token, r.fence(0).Header().Name, previous.token)
	}
	update := new(dns.Msg).SetUpdate(dns.Fqdn(r.service.Zone))
	for _, addr := range previous.addrs {
		update.Used([]dns.RR{r.address(addr, 0)})
	}
	if previous.token == 0 {
		update.RRsetNotUsed([]dns.RR{r.fence(0)})
	} else {
		update.Used([]dns.RR{r.fence(previous.token)})
	}
	update.RemoveRRset([]dns.RR{r.fence(0)})
	update.Insert([]dns.RR{r.fence(token)})
	if c.action == add {
		update.Insert([]dns.RR{r.address(c.addr, previous.ttl)})
	} else {
		update.Remove([]dns.RR{r.address(c.addr, 0)})
	}
	_, err := r.exchange(ctx, update)
	return err
}

// fence returns the TXT record that stores a fencing token.
func (r *rfc2136Record) fence(token uint64) dns.RR {
	name := dns.CanonicalName("_dmutex-" + r.service.recordType() + "." + r.service.Name)
	return &dns.TXT{
		Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeTXT, Class: dns.ClassINET},
		Txt: []string{strconv.FormatUint(token, 10)},
	}
}

func (r *rfc2136Record) address(addr netip.Addr, ttl time.Duration) dns.RR {
	header := dns.RR_Header{
		Name:   dns.Fqdn(r.service.Name),
		Rrtype: dns.StringToType[r.service.recordType()],
		Ttl:    uint32(ttl.Seconds()),
	}
	if addr.Is4() {
		return &dns.A{Hdr: header, A: addr.AsSlice()}
	}
	return &dns.AAAA{Hdr: header, AAAA: addr.AsSlice()}
}

// isDenied reports whether the server has rejected a request as unauthorized.
func isDenied(answer *dns.Msg) bool {
	return answer.Rcode == dns.RcodeNotAuth || answer.Rcode == dns.RcodeRefused
}

// exchange signs and sends a message. It returns the answer section of the response, and rejects a
// response that is not signed.
func (r *rfc2136Record) exchange(ctx context.Context, m *dns.Msg) ([]dns.RR, error) {
	client := dns.Client{Net: "tcp", Timeout: opTimeout, TsigSecret: map[string]string{r.key: r.secret}}
	conn, err := client.DialContext(ctx, r.server)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // The DNS client ignores cancellation.
	answer, _, err := client.ExchangeWithConnContext(ctx, m.SetTsig(r.key, r.algorithm, 300, time.Now().Unix()), conn)
	switch {
	case answer != nil && isDenied(answer):
		return nil, fmt.Errorf("%s answers %s: check the key, its permissions, the zone and the clocks",
			r.server, dns.RcodeToString[answer.Rcode])
	case err != nil:
		return nil, err
	case answer.Rcode == dns.RcodeNXRrset, answer.Rcode == dns.RcodeYXRrset:
		return nil, errors.New("the update was refused because the record has changed since it was read")
	case answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError:
		return nil, fmt.Errorf("%s answers %s", r.server, dns.RcodeToString[answer.Rcode])
	case answer.IsTsig() == nil:
		return nil, fmt.Errorf("%s did not sign its response: "+
			"check that it is the primary server of the zone", r.server)
	}
	return answer.Answer, nil
}
