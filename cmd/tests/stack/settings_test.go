//go:build linux

package stack

import (
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/lab/simhost"
)

// longTTL is the longest lease TTL that an operator chooses.
const longTTL = 8 * time.Second

// settings are the contents of the agents' files that faults change.
type settings struct {
	mu     sync.Mutex // It is held while the files are written.
	ttl    time.Duration
	tokens map[string]string // The API token that the agents list for each caller. It may be empty.
}

// editSettings calls edit with the mutex held, and then rewrites the files of all agents.
func (sim *simulation) editSettings(edit func(*settings)) {
	s := &sim.settings
	s.mu.Lock()
	defer s.mu.Unlock()
	edit(s)
	sim.WriteFile(simhost.TokenFile, apiToken+"\n"+strings.Join(slices.Collect(maps.Values(s.tokens)), "\n"))
	for _, a := range sim.agents {
		a.writeConfig(s.ttl)
	}
}

// membersTTL returns the TTL in the members' files.
func (sim *simulation) membersTTL() time.Duration {
	sim.settings.mu.Lock()
	defer sim.settings.mu.Unlock()
	return sim.settings.ttl
}

// changeTTL gives the members another lease TTL, and later the usual one.
func changeTTL(in *incident) func() {
	other := pick(in.random, shortTTL+ttl/10, longTTL)
	in.announce(other)
	set := func(d time.Duration) {
		in.editSettings(func(s *settings) { s.ttl = d })
		in.restartMembers()
	}
	undo := in.endanger(hazard{}, func() {
		set(ttl)
		time.Sleep(longTTL) // The startup wait follows the longer TTL.
	})
	set(other)
	return undo
}

// restartMembers restarts one member after the other without waiting, as OPERATING.md says. A
// member that another fault controls is restarted when that fault has ended.
func (in *incident) restartMembers() {
	for _, i := range in.Perm(len(in.members)) {
		a := in.agents[i]
		sig := pick[os.Signal](in.random, syscall.SIGTERM, syscall.SIGTERM, os.Kill)
		in.nemesis.active.Go(func() {
			a.control <- struct{}{}
			defer func() { <-a.control }()
			if p := a.current.Load(); p.ttl != in.membersTTL() {
				in.endanger(hazard{}, func() { a.signal(sig) })()
				time.Sleep(ttl / 60) // Unlike a kernel, the simulation frees the state directory late.
			} else { // The agent may have reloaded the other TTL, and warns until it reads the file again.
				p.Signal(syscall.SIGHUP)
			}
		})
		time.Sleep(in.between(ttl/30, ttl/2))
	}
}

// replaceSecret adds a new secret at all agents, and later deletes the old one, as KEYS.md says. It
// endangers no lease.
func replaceSecret(in *incident) func() {
	in.announce()
	if !in.enables("tls") {
		return func() {}
	}
	const file = "keys/member/secret"
	distribute := func(text string) {
		in.editSettings(func(*settings) {
			in.WriteFile(file, text)
			in.makeSecrets()
		})
		for _, a := range in.agents {
			a.current.Load().Signal(syscall.SIGHUP)
		}
		time.Sleep(ttl) // The operator checks the fingerprints.
	}
	old, err := os.ReadFile(in.Path(file))
	if err != nil {
		in.t.Error(err)
	}
	next := keygen.NewSecret()
	distribute(string(old) + "\n" + next)
	return func() { distribute(next) }
}

// tokenOf returns the API token of a caller.
func tokenOf(caller string) string { return apiToken + "-" + caller }

// revokeWithoutFaults lets a caller in the healed cluster try to keep a lease for longer than its
// revoked API token allows.
func (sim *simulation) revokeWithoutFaults() {
	if !sim.enables("revocation") {
		return
	}
	sim.notef("PHASE a revocation without faults")
	c := pick(sim.random("revocation"), sim.callers...)
	c.start()
	defer c.client.Close()
	if h, lease := c.lock(c.unique(), c.anyKind()); h != nil {
		in := &incident{simulation: sim, random: c.fork(), kind: "withdraw a token", caller: c, lasts: revocationTime + ttl/10}
		in.run(fault{inject: withdrawToken}, func() {})
		c.unlock(h, lease)
	}
}

// withdrawToken removes the API token of a caller from the list of all agents, or replaces it.
func withdrawToken(in *incident) func() {
	name := in.caller.name
	replacement := pick(in.random, "", "", tokenOf(name)+"-next")
	in.announce(name, replacement)
	set := func(token string) {
		in.editSettings(func(s *settings) { s.tokens[name] = token })
		for _, a := range in.agents {
			a.current.Load().Signal(syscall.SIGHUP)
		}
	}
	undo := in.endanger(hazard{machine: name, unauthorized: true}, func() {
		set(tokenOf(name))
		time.Sleep(ttl / 10) // An agent must not take this reload and the next one for a replacement.
	})
	set(replacement)
	// A replaced token is valid for its leases for 5 minutes.
	if since := time.Now(); replacement == "" && in.lasts > revocationTime {
		time.AfterFunc(revocationTime, func() { in.leases.checkRevoked(name, since) })
	}
	return undo
}

// revocationTime is one lease TTL on the slowest clock, and the time for a reload.
const revocationTime = ttl*10/9 + ttl/10

// checkRevoked checks that a caller counts on no lease of an agent that has revoked its API token.
func (k *leaseChecker) checkRevoked(caller string, since time.Time) {
	defer k.lock()()
	for _, all := range k.holdings {
		for _, h := range all {
			usesToken := h.caller.name == caller && h.stepDown != nil // Plain HTTP uses the operator's token.
			if usesToken && h.believes() && k.nemesis.dangerSince(since, h.agent.name) == 0 {
				k.foundf("access: a lease outlasts its revoked API token", "%s of %s", h.id, caller)
			}
		}
	}
}

// wasUnauthorized reports whether the API token of a caller has been missing from the agents' list.
func (n *nemesis) wasUnauthorized(caller string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.ContainsFunc(n.hazards, func(h *hazard) bool { return h.unauthorized && h.machine == caller })
}
