package node

import (
	"cmp"
	"slices"

	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/node/value"
)

// environment is the state that both roles of a node use: the configuration, the time, what is known
// about each member, and the pending output. It contains neither the node's grants nor its
// requests.
type environment struct {
	cfg    Config // The settings at the start, with default limits filled in.
	timing timing
	// The durations for a TTL of timing.pace. They apply while rare KeepAlives would delay a call.
	pacedTiming timing
	// The members' TTL as a client has learned it (R29). It is zero before that, and at a member.
	learnedTTL Duration
	// A hash of the settings that must be equal throughout the cluster (R29).
	fingerprint uint64
	inc         Incarnation // This node's incarnation.

	now     Instant // The time of the current step.
	late    bool    // The current step runs noticeably later than a timer was due.
	stalled bool    // The process was paused for a long time before the current step.
	closed  bool    // The node was shut down and refuses new calls.
	stopped bool    // The node ignores all messages: it was replaced, or it left a lease behind.
	clock   hybridClock

	peerTable
	peerTimer peerTimer
	reexamine bool // A peer's state has changed, so all requests and watches must be examined again.
	rest      rest

	membership *membership.Machine // Decides the configurations.
	layouts    []layout            // The current configuration, and possibly the previous one (R40).
	learnedAt  Instant             // When the current configuration was adopted.
	named      uint64              // The version that this node names in its replies (R38).
	isVoter    bool                // This node is a voter of the named version (R37).
	published  struct {            // The content of the latest EventPeers.
		Addrs  map[string]string
		Voters []string
		peers  []string // The desired peers at that time.
	}
	informed     informed
	disk         disk
	valueMachine *value.Machine // Stores, reads and writes the values of locks.

	outbox
	inbox  []Message // Messages from this node to itself, which are handled in the same step.
	timers timers
	stats  Stats

	overload overloadReport
}

// init initializes everything but membership and values. It copies cfg.
func (env *environment) init(cfg *Config, now Instant, wall int64) {
	*env = environment{
		cfg:    *cfg,
		inc:    cfg.Incarnation,
		now:    now,
		outbox: outbox{tracer: cfg.Tracer},
		clock:  hybridClock{wallOffset: wall - int64(now)},
	}
	env.clock.agreedOffset = env.clock.wallOffset
	env.clock.horizonOffset = env.clock.wallOffset
	env.cfg.Limits = cfg.Limits.orDefault()
	env.cfg.Log.Records = nil
	if cfg.PersistentState != nil {
		env.disk = disk{present: true, written: *cfg.PersistentState}
		if cfg.PersistentState.Membership.Directory == 0 {
			env.disk.anonymousUntil = forever
		}
	}
	env.fingerprint = env.cfg.fingerprint()
	env.deriveTiming()
}

// isRunning reports whether the node is neither closed nor stopped.
func (env *environment) isRunning() bool { return !env.closed && !env.stopped }

// send fills in the header of a message and queues the message. A message to this node itself is
// handled in the same step, and never appears in the output.
func (env *environment) send(m *Message) {
	m.From = env.cfg.Name
	m.FromIncarnation = env.inc
	m.Fingerprint = env.fingerprint
	if env.membership.CanVote() {
		m.TTL = env.timing.ttl
	}
	m.Timestamp = env.clock.nextTimestamp(env.now)
	m.Directory = env.membership.Self().Directory
	m.Cluster = env.latest().Cluster
	m.Version = env.latest().Version
	if m.Type.FromMember() {
		m.Version = env.named // R38: a reply counts under one version.
	}
	if env.tracer != nil {
		env.tracer.Sent(*m)
	}
	if m.To == env.cfg.Name {
		env.inbox = append(env.inbox, *m)
		return
	}
	env.stats.Sent[m.Type]++
	env.out.Messages = append(env.out.Messages, *m)
}

// grantsTo reports whether this node acts as a member for the named node. A standalone node grants
// only to itself: it skips the startup wait (R13), which is safe only because all of its lock
// holders die with its process.
func (env *environment) grantsTo(name string) bool {
	if env.cfg.Standalone && name != env.cfg.Name {
		return false
	}
	return env.isVoter
}

// outbox collects the output of a node until Core.TakeOutput is called.
type outbox struct {
	out     Output
	verbose bool   // Core.SetVerbose has enabled the events that trace requests and grants.
	tracer  Tracer // The value of Config.Tracer.
}

// emit queues an event for Core.TakeOutput.
func (o *outbox) emit(e Event) {
	if o.tracer != nil {
		o.tracer.Emitted(e)
	}
	o.out.Events = append(o.out.Events, e)
}

// emitVerbose queues an event only if the node is verbose. An Event is large, so
// code that runs for every lock tests o.verbose itself and does not build the event in vain.
func (o *outbox) emitVerbose(e Event) {
	if o.verbose {
		o.emit(e)
	}
}

// firstKeys returns the smallest keys that sort after the given key, in order. It returns at most
// the given number of keys.
func firstKeys[V any](m map[string]V, after string, most int) []string {
	var keys []string
	for k := range m {
		beyond := len(keys) == most && k >= keys[most-1]
		if k <= after || beyond {
			continue
		}
		if len(keys) == most {
			keys = keys[:most-1]
		}
		i, _ := slices.BinarySearch(keys, k)
		keys = slices.Insert(keys, i, k)
	}
	return keys
}

// sortedKeys returns the keys of a map in order. The core never ranges over a map directly, because
// the random order would make runs irreproducible.
func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K {
	return keysWhere(m, func(V) bool { return true })
}

// keysWhere is like sortedKeys, but returns only the keys of the selected values.
func keysWhere[K cmp.Ordered, V any](m map[K]V, selected func(V) bool) []K {
	var keys []K
	for k, v := range m {
		if selected(v) {
			keys = append(keys, k)
		}
	}
	slices.Sort(keys)
	return keys
}

// mix returns the i-th number of the pseudorandom sequence SplitMix64 with the given seed.
func mix(seed, i uint64) uint64 {
	z := seed + i*0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}
