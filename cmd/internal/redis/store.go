package redis

import (
	"context"
	"encoding/json"
	"errors"
	"regexp"
	"sync"

	"github.com/treequorum/dmutex/dmutex"
)

const (
	maxKeys = 10_000  // with 47,000 an agent on two cores fell behind, and lost locks
	ticket  = "redis" // of all leases: the door has one of each lock at most
)

// store has the keys that clients of this door hold.
type store struct {
	Config
	random                 *regexp.Regexp // values as Redlock clients draw them
	longTTL, severalAgents sync.Once      // each is worth one line in the log

	mu    sync.Mutex
	keys  map[string]*key  // by lock
	turns map[string]*turn // the same, while commands are under way
}

// key never changes: a new one takes its place.
type key struct {
	content
	db    int
	lease *dmutex.Lease
}

// note is a key for the agent's next process. That may be another version: add fields, and change none.
type note struct {
	Value []byte `json:"value"`
	End   micros `json:"end_us"`
	DB    int    `json:"db"`
}

func newStore(ctx context.Context, cfg Config) *store {
	s := &store{
		Config: cfg, keys: map[string]*key{}, turns: map[string]*turn{},
		random: regexp.MustCompile(`^([0-9a-fA-F-]{13,}|[0-9a-zA-Z+/]{22,}=+)$`),
	}
	for _, left := range cfg.Node.Unclaimed() {
		if lease, err := cfg.Node.Mutex(left.Lock, dmutex.WithTicket(ticket)).Claim(ctx); err == nil {
			var n note
			_ = json.Unmarshal(left.Note, &n) // without one no client was told OK, and it ends now
			_ = s.put(&key{content{string(n.Value), n.End}, n.DB, lease})
		}
	}
	return s
}

func (s *store) now() micros { return micros(s.Clock().Microseconds()) }

func (s *store) alive(k *key) bool { return k != nil && k.end > s.now() && k.lease.Remaining() > 0 }

// get may return a key that has just ended.
func (s *store) get(lock string) *key {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.keys[lock]
}

// put has the node hold a key's lock until its end. It fails if the lease is over.
func (s *store) put(k *key) error {
	if k.end <= s.now() {
		return k.lease.Unlock()
	}
	text, _ := json.Marshal(note{[]byte(k.value), k.end, k.db}) // of plain fields: it cannot fail
	k.lease.SetNote(text)
	if err := k.lease.Keep((k.end - s.now()).duration()); err != nil {
		return err
	}
	lock, held := k.lease.Name(), k.lease.Context()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.has(k.lease) {
		context.AfterFunc(held, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.has(k.lease) {
				delete(s.keys, lock)
			}
		})
	}
	s.keys[lock] = k
	return nil
}

func (s *store) has(lease *dmutex.Lease) bool {
	k := s.keys[lease.Name()]
	return k != nil && k.lease == lease
}

func (s *store) full() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.keys) >= maxKeys
}

func (s *store) locks(db int) (locks []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for lock, k := range s.keys {
		if k.db == db && s.alive(k) {
			locks = append(locks, lock)
		}
	}
	return locks
}

func (s *store) token(ctx context.Context, lock, value string) any {
	k := s.get(lock)
	if !s.alive(k) || k.value != value {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.TTL)
	defer cancel()
	switch token, err := k.lease.Token(ctx); {
	case ended(err):
		return nil
	case err != nil:
		return refusal(err)
	default:
		return int64(token)
	}
}

// turn lets the commands for one key run in the order in which they came.
type turn struct {
	taken    chan struct{}
	commands int // that have it, or wait for it; guarded by the store

	// Why the cluster last said no. It answers all that were waiting when it was asked, or each would take a round trip.
	asked   micros
	refused error
}

// await waits for a key's turn. Call leave even after an error.
func (s *store) await(ctx context.Context, lock string) (t *turn, leave func(), err error) {
	s.mu.Lock()
	if t = s.turns[lock]; t == nil {
		t = &turn{taken: make(chan struct{}, 1)}
		s.turns[lock] = t
	}
	t.commands++
	s.mu.Unlock()
	select {
	case t.taken <- struct{}{}:
	case <-ctx.Done():
		err = errorf("TRYAGAIN too many commands wait for lock %q", lock)
	}
	return t, func() {
		if err == nil {
			<-t.taken
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if t.commands--; t.commands == 0 {
			delete(s.turns, lock)
		}
	}, err
}

// ended reports whether err says that a lease is over.
func ended(err error) bool {
	return errors.Is(err, dmutex.ErrLost) || errors.Is(err, dmutex.ErrNotHeld)
}

// starting reports whether err will pass by itself, because members have only just started.
func starting(err error) bool {
	few, tooFew := errors.AsType[*dmutex.NoQuorumError](err)
	_, quarantined := errors.AsType[*dmutex.QuarantineError](err)
	return quarantined || tooFew && len(few.Starting) > 0 && mostAreUp(err)
}

// mostAreUp reports whether err is a lack of answers though fewer than half of the members are missing.
func mostAreUp(err error) bool {
	few, tooFew := errors.AsType[*dmutex.NoQuorumError](err)
	return tooFew && 2*len(few.Missing) < few.Members
}

// refusal gives an error the code that makes clients do the right thing.
func refusal(err error) error {
	switch _, coded := errors.AsType[replyError](err); {
	case coded:
		return err
	case starting(err), errors.Is(err, dmutex.ErrClosed), errors.Is(err, dmutex.ErrSuspended):
		return errorf("LOADING %v", err)
	case errors.Is(err, dmutex.ErrOverloaded):
		return errorf("OOM %v", err)
	case errors.Is(err, dmutex.ErrNoQuorum), errors.Is(err, dmutex.ErrPeersDiffer):
		return errorf("CLUSTERDOWN %v", err)
	}
	return errorf("TRYAGAIN %v", err)
}
