package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/BurntSushi/toml"
	"github.com/miekg/dns"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/proxy"
	"github.com/treequorum/dmutex/transport/addrcache"
)

// maxVotes is the limit of sites times addresses. Each site reads all votes from all others once a second.
const maxVotes = 200

// config is the file, see docs/FAILOVER.md, and what is made of it.
type config struct {
	Peers                        []string
	Keys, Listen, State, Metrics string
	TTL, Interval, Timeout       time.Duration
	Agree, Failures, Successes   int
	Services                     []*service `toml:"service"`
	DNS                          struct {
		Server, Provider, Exec string
		SecretFile             string `toml:"secret-file"`
	}

	node   dmutex.Config
	dryRun bool
}

// service is a name with its A record, or with its AAAA record.
type service struct {
	Name, Zone, Check string
	Status            int
	Addresses         []netip.Addr // Addresses are the primary addresses.
	Standby           []netip.Addr // Standby addresses are published only while no primary is up.

	check  check
	record record
}

// all returns the addresses that the sites check: first the primaries, then the standbys.
func (s *service) all() []netip.Addr { return slices.Concat(s.Addresses, s.Standby) }

func (s *service) kind() string {
	return map[bool]string{true: "A", false: "AAAA"}[s.Addresses[0].Is4()]
}
func (s *service) lock() string { return "dns/" + s.Name + "/" + s.kind() }

// readConfig takes the values of --name and --exec, too.
func readConfig(path, name, command string) (*config, error) {
	c := &config{Interval: 5 * time.Second, Timeout: 3 * time.Second, Failures: 3, Successes: 3}
	meta, err := toml.DecodeFile(path, c)
	if command != "" {
		c.DNS.Server, c.DNS.Provider, c.DNS.Exec = "", "", command
	}
	if unknown := meta.Undecoded(); err == nil && len(unknown) > 0 {
		err = fmt.Errorf("unknown settings %v: see docs/FAILOVER.md", unknown)
	}
	if err = cmp.Or(err, c.makeNode(name), c.makeServices()); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return c, nil
}

func (c *config) makeNode(name string) (err error) {
	n := &c.node
	*n = dmutex.DefaultWANConfig()
	n.Name, n.Listen, n.StateDir, n.LeaseTTL = name, c.Listen, c.State, cmp.Or(c.TTL, n.LeaseTTL)
	if n.Peers, err = dmutex.ParsePeers(c.Peers); err == nil && c.Keys != "" {
		err = n.LoadCredentials(c.Keys)
	}
	public := slices.ContainsFunc(n.Peers, func(p dmutex.Peer) bool { return !addrcache.IsLoopback(cmp.Or(c.Listen, p.Addr)) })
	switch {
	case err != nil:
		return err
	case c.Keys == "" && public:
		return errors.New("set keys to a folder from dmutex keygen: without them anybody could vote")
	case n.Name == "" || n.Client:
		return errors.New("say which of the peers this site is: with a member's keys, or with --name")
	}
	return n.Validate()
}

func (c *config) makeServices() error {
	sites, votes := len(c.node.Peers), 0
	for i, s := range c.Services {
		if err := c.makeService(s); err != nil {
			return fmt.Errorf("service %q: %w", s.Name, err)
		}
		if slices.ContainsFunc(c.Services[:i], func(other *service) bool { return other.lock() == s.lock() }) {
			return fmt.Errorf("service %q is there twice: list its addresses in one place", s.Name)
		}
		votes += sites * len(s.all())
	}
	switch c.Agree = cmp.Or(c.Agree, sites/2+1); {
	case votes == 0 || votes > maxVotes:
		return fmt.Errorf("list 1 to %d addresses in all, under [[service]]", maxVotes/max(1, sites))
	case c.Agree < 1 || c.Agree > sites:
		return fmt.Errorf("agree must be 1 to %d, the number of peers", sites)
	case min(c.Failures, c.Successes) < 1:
		return errors.New("failures and successes must be 1 or more")
	case min(c.Interval, c.Timeout) < 10*time.Millisecond || c.Timeout > patience/2:
		return fmt.Errorf(`interval and timeout must be times of "10ms" or more, and timeout "%v" at most`, patience/2)
	}
	return nil
}

func (c *config) makeService(s *service) (err error) {
	s.Name, s.Zone = strings.ToLower(strings.TrimSuffix(s.Name, ".")), strings.ToLower(strings.TrimSuffix(s.Zone, "."))
	if s.Name == "" || len(s.Addresses) == 0 {
		return errors.New("it needs a name and addresses")
	}
	all := s.all()
	for i, addr := range all {
		if !addr.IsValid() || addr.Is4In6() || addr.Is4() != all[0].Is4() || slices.Contains(all[:i], addr) {
			return fmt.Errorf("address %s: list each once, and IPv4 and IPv6 as two services", addr)
		}
		if err := proxy.CheckName("the name of its vote", ballot(down, s, addr)+"/"+c.node.Name, 1, dmutex.MaxLockNameBytes); err != nil {
			return err
		}
	}
	if s.check, err = newCheck(s); err == nil {
		s.record, err = c.newRecord(s)
	}
	return err
}

func (c *config) newRecord(s *service) (record, error) {
	d := c.DNS
	secret, err := os.ReadFile(d.SecretFile)
	switch {
	case len(slices.DeleteFunc([]string{d.Server, d.Provider, d.Exec}, func(way string) bool { return way == "" })) != 1:
		return nil, errors.New("set one of server, provider and exec under [dns]")
	case d.Exec != "":
		return &scriptedRecord{s, d.Exec}, nil
	case s.Zone == "" || !dns.IsSubDomain(s.Zone+".", s.Name+"."):
		return nil, errors.New("set zone to the zone that the name is in")
	case err != nil:
		return nil, fmt.Errorf("secret-file under [dns]: %w", err)
	case d.Provider != "":
		return newHostedRecord(s, d.Provider, string(secret))
	}
	return newDynamicRecord(s, d.Server, string(secret))
}
