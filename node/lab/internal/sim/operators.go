package sim

import (
	"fmt"
	"slices"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/quorum"
)

// ChangeOptions describe the operators of a cluster with state directories. Unless Orderly is set,
// the operators follow no rules: they give any list of peers to any host at any time.
type ChangeOptions struct {
	Spares   int           // The number of hosts that are switched off at first.
	Every    node.Duration // The mean time between two edits of the list, or zero for none.
	Orderly  bool          // The operators follow the guide, so no lease may be lost.
	KeepList bool          // Every edit repeats the first list.
	Restart  float64       // The share of hosts that get a list by a restart instead of a reload.
	Dead     float64       // The share of orderly changes in which the removed hosts die first.

	TTL      float64 // The share of edits that change the lease TTL too.
	Init     float64 // The share of edits after which some hosts get a call of Init.
	Retire   float64 // The share of edits after which a host is switched off for a long time.
	Wipe     float64 // The share of edits after which a directory is wiped or replaced by a copy.
	Reckless bool    // A wipe may destroy the majority of the voters.
	Ambush   float64 // The share of commits that are followed at once by a partition or by crashes.
}

// settings are the lines of a node's configuration file that operators edit.
type settings struct {
	peers []string // The sorted names.
	ttl   node.Duration
}

// method is the way in which a node gets new settings.
type method uint8

const (
	byReload       method = iota // The node reloads its settings, or restarts if it cannot.
	byCrash                      // The node is killed and started again.
	byShutdown                   // The node shuts down without a checkpoint, and starts again.
	byCleanRestart               // The node writes a checkpoint, and resumes from it.
)

// operators edit the settings of nodes, and replace, retire and wipe hosts.
type operators struct {
	*sim
	lists [][]string // The lists that operators have used, including the first one.
}

// next schedules the next edit, until the fault phase ends.
func (s *operators) next() {
	opt := &s.opt.Change
	if opt.Every == 0 {
		return
	}
	s.after(around(s.rand, opt.Every), func() {
		switch {
		case s.quiet:
		case opt.Orderly:
			s.changeInOrder()
		case s.injector.allowed():
			s.edit()
			s.damage(pick(s.rand, s.hosts()...))
			fallthrough
		default:
			s.next()
		}
	})
}

// hosts returns the machines that have a state directory and may run.
func (s *operators) hosts() []*process {
	return slices.DeleteFunc(slices.Clone(s.procs), func(p *process) bool { return !p.isHost() || p.removed })
}

// drawList returns a list that was used before, a variation of the voters, or a random list.
func (s *operators) drawList() []string {
	if s.opt.Change.KeepList {
		return s.lists[0]
	}
	hosts := s.hosts()
	var list []string
	changes := 1 + s.rand.IntN(len(hosts))
	switch s.rand.IntN(4) {
	case 0:
		return pick(s.rand, s.lists...)
	case 1, 2:
		for _, p := range s.voters {
			list = append(list, p.name)
		}
		changes = pick(s.rand, 1, 2, changes)
	}
	for ; changes > 0 || len(list) == 0; changes-- {
		if name := pick(s.rand, hosts...).name; !slices.Contains(list, name) {
			list = append(list, name)
		} else if chance(s.rand, 0.5) {
			list = without(list, []string{name})
		}
	}
	slices.Sort(list)
	s.lists = append(s.lists, list)
	return list
}

// edit gives new settings to some nodes, at once or over a long time.
func (s *operators) edit() {
	opt := &s.opt.Change
	ttl := s.opt.TTL
	next := settings{peers: s.drawList(), ttl: ttl}
	if chance(s.rand, opt.TTL) {
		next.ttl = ttl / 3
	}
	callsInit := chance(s.rand, opt.Init)
	s.stats.Edits++
	s.trace("NEW LIST %v", next.peers)
	share := pick(s.rand, 0.2, 0.6, 0.8, 1, 1, 1)
	spread := pick(s.rand, 0, ttl/4, ttl/4, 3*ttl)
	for _, p := range s.procs {
		staysOff := p.down && !slices.Contains(next.peers, p.name)
		if !chance(s.rand, share) || staysOff {
			continue
		}
		s.after(upTo(s.rand, spread), func() {
			switch {
			case s.quiet:
			case chance(s.rand, 0.1): // The node reads the file at its next start.
				p.config = next
			default:
				s.give(p, next, s.drawMethod())
				if callsInit && chance(s.rand, 0.5) {
					s.founders.call(p, upTo(s.rand, 3*ttl))
				}
			}
		})
	}
}

func (s *operators) drawMethod() method {
	canRestartCleanly := s.opt.Restart.Away > 0
	switch {
	case !chance(s.rand, s.opt.Change.Restart):
		return byReload
	case s.opt.Change.Orderly && canRestartCleanly:
		return byCleanRestart
	case s.opt.Change.Orderly:
		return byShutdown
	case canRestartCleanly && chance(s.rand, 0.7):
		return byCleanRestart
	}
	return pick(s.rand, byCrash, byShutdown)
}

// give makes a node run with the given settings. It switches the machine on if it is off.
func (s *operators) give(p *process, c settings, how method) {
	p.config = c
	p.down = false
	switch {
	case p.core == nil:
	case how == byReload && p.canReload(c):
		p.hint(p.life, func(now node.Instant) {
			s.trace("%s RELOADS with %v", p.name, c.peers)
			if err := p.core.SetPeers(now, c.peers, addresses(c.peers)); err != nil {
				s.fail("%s refuses the peers %v: %v", p.name, c.peers, err)
			}
			p.runs = c
		})
	case how == byCleanRestart && s.restarter.restart(p, upTo(s.rand, s.opt.Restart.Away)):
	default:
		if how != byCrash {
			p.sayGoodbye()
		}
		s.stop(p, fmt.Sprint("RESTARTS with ", c.peers))
	}
	s.start(p)
}

// canReload reports whether a running process can adopt the given settings. It needs a restart to
// change its lease TTL, or to open a state directory and become a member.
func (p *process) canReload(c settings) bool {
	lacksDirectory := !p.hasDirectory && slices.Contains(c.peers, p.name)
	return c.ttl == p.runs.ttl && !lacksDirectory
}

// damage may wipe the directory of a host, replace the directory by a copy, or retire the host. A
// retired host returns later with its old settings.
func (s *operators) damage(p *process) {
	opt := &s.opt.Change
	ttl := s.opt.TTL
	switch {
	case chance(s.rand, opt.Wipe) && s.mayWipe(p):
		if chance(s.rand, 0.3) {
			s.replaceDisk(p, p.disk.copy(), "IS MOVED to a copy of its directory")
		} else {
			s.wipe(p)
		}
		s.after(upTo(s.rand, pick(s.rand, 0, 4*ttl)), func() { s.start(p) })
	case chance(s.rand, opt.Retire) && !p.down:
		s.switchOff(p)
		s.after(upTo(s.rand, pick(s.rand, 4*ttl, 20*ttl)), func() {
			if !s.quiet {
				p.down = false
				s.start(p)
			}
		})
	}
}

// mayWipe reports whether the operators of this run are willing to wipe the directory of a host.
func (s *operators) mayWipe(p *process) bool { return s.opt.Change.Reckless || s.canLose(p) }

// canLose reports whether a majority of the voters keeps its directories if p is wiped.
func (s *operators) canLose(p *process) bool {
	others := slices.DeleteFunc(s.hosts(), func(q *process) bool { return q == p || !q.votesIn(s.history.latest) })
	return len(others) >= quorum.Majority(len(s.voters))
}

// switchOff stops a machine until an operator switches it on again.
func (s *operators) switchOff(p *process) {
	s.stop(p, "IS SWITCHED OFF")
	p.down = true
}

// wipe stops a host and empties its state directory.
func (s *operators) wipe(p *process) { s.replaceDisk(p, disk{}, "IS WIPED") }

func (s *operators) replaceDisk(p *process, d disk, how string) {
	s.stop(p, "is stopped")
	s.trace("%s %s", p.name, how)
	s.stats.Wipes++
	p.disk = d
	p.saved = nil
}

// ambush is called when p is the first node to know of a commit. It may hide the commit by
// partitioning p while other voters crash, or split the cluster while the nodes change over.
func (s *operators) ambush(p *process) {
	if s.quiet || s.history.latest.Version == 1 || !chance(s.rand, s.opt.Change.Ambush) {
		return
	}
	ttl := s.opt.TTL
	side := []*process{p}
	delay := pick(s.rand, 0, 0, upTo(s.rand, ttl/50), upTo(s.rand, ttl/2), upTo(s.rand, 2*ttl))
	s.after(delay, func() {
		if s.quiet {
			return
		}
		if delay > 0 || chance(s.rand, 0.5) {
			side = pick(s.rand, s.injector.group(), s.injector.path())
		} else {
			for _, q := range without(s.injector.group(), side) {
				s.injector.restart(q)
			}
		}
		s.injector.split(upTo(s.rand, 5*ttl), side)
	})
}
