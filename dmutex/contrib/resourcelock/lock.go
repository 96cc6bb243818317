package resourcelock

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/treequorum/dmutex/dmutex"
)

const (
	// DefaultTimeout is the default of [Config].Timeout.
	DefaultTimeout = 2 * time.Second
	// MaxIdentityBytes is the maximum size of an identity in JSON. With it, every election record
	// fits into a value.
	MaxIdentityBytes = 512
)

// Config describes one candidate of an election.
type Config struct {
	// Name is the name of the lock whose value is the election record. It is required. All
	// candidates use the same name, and nothing else may use that lock.
	Name string
	// Identity identifies the candidate, and must be unique among all candidates. The default is
	// the host name with a random suffix.
	Identity string
	// Timeout limits each read and each write of the record. A write usually takes two round trips
	// to a majority of the members and one sync to disk. Through an agent, it takes one more of each.
	// Timeout must be less than the elector's LeaseDuration minus its RenewDeadline and its
	// RetryPeriod. The default is DefaultTimeout.
	Timeout time.Duration
}

// Lock is the resource lock of one candidate. It belongs to one elector: Get, Create and Update
// must not be called concurrently. They block for at most [Config].Timeout. A Lock needs no
// closing.
type Lock struct {
	cfg   Config
	store store

	// seen is the newest record that this candidate has read or written. Update replaces it.
	seen record
	// seenData is the value from which seen was decoded. It is empty if there is no record.
	seenData []byte
	// outdated reports that a write has found a value other than seenData.
	outdated bool
	// renewDeadline is the deadline of the elector's renewal while that renewal has not succeeded.
	renewDeadline time.Time
}

var _ resourcelock.Interface = (*Lock)(nil)

// record is the JSON in the lock's value.
type record struct {
	resourcelock.LeaderElectionRecord

	// Revision counts the successful writes, so that a reader can recognize an older record.
	Revision uint64 `json:"revision"`
	// Nonce makes the data of each attempt to write unique. The elector repeats a failed renewal with
	// the same record. A follower that has seen only the first attempt must not replace the second.
	Nonce string `json:"nonce"`
}

// New returns a lock that uses a node in this process, or agents. It does not use the network, and
// fails only if cfg is invalid. The API token for an agent needs the role "lock" for the lock's
// name. The caller still owns locks, and closes it after the elector has returned.
func New(locks *dmutex.Locker, cfg Config) (*Lock, error) {
	return newLock(lockerStore{locks, cmp.Or(cfg.Timeout, DefaultTimeout)}, cfg)
}

func newLock(s store, cfg Config) (*Lock, error) {
	if cfg.Identity == "" {
		host, _ := os.Hostname() // The suffix alone is unique.
		cfg.Identity = host + "_" + rand.Text()
	}
	cfg.Timeout = cmp.Or(cfg.Timeout, DefaultTimeout)
	identity, _ := json.Marshal(cfg.Identity) // Every string has an encoding.
	switch {
	case cfg.Name == "":
		return nil, errors.New("resourcelock: Config.Name is empty: set it to the name of the election")
	case len(identity) > MaxIdentityBytes:
		return nil, fmt.Errorf("resourcelock: Config.Identity has %d bytes in JSON: use at most %d",
			len(identity), MaxIdentityBytes)
	case cfg.Timeout < 0:
		return nil, fmt.Errorf("resourcelock: Config.Timeout is %v: use a positive duration, or zero for the default",
			cfg.Timeout)
	}
	return &Lock{cfg: cfg, store: s}, nil
}

// Get returns the election record and its encoding. The caller owns both. If there is no record,
// the error satisfies IsNotFound of k8s.io/apimachinery/pkg/api/errors.
//
// Get does not acquire the lock, so a partitioned follower cannot delay the leader's renewals. It
// may return a write that has not finished. That is safe, because the elector acts only after a
// successful Create or Update.
func (l *Lock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	// With ReleaseOnCancel, an elector that has missed its RenewDeadline tries to release before it
	// stops the leader's work. Waiting for the network here would extend the term beyond its lease.
	// That attempt is the first call with another deadline.
	deadline, _ := ctx.Deadline()
	if !l.renewDeadline.IsZero() && !time.Now().Before(l.renewDeadline) && !deadline.Equal(l.renewDeadline) {
		l.renewDeadline = time.Time{}
		return nil, nil, fmt.Errorf(
			"resourcelock: the renewal of %q has missed its deadline, so the record is left to expire", l.cfg.Name)
	}
	ctx, cancel := context.WithTimeout(ctx, l.cfg.Timeout)
	defer cancel()
	data, err := l.store.peek(ctx, l.cfg.Name)
	if err != nil {
		return nil, nil, fmt.Errorf("resourcelock: reading %q: %w", l.cfg.Name, err)
	}
	var r record
	if len(data) > 0 {
		if err := json.Unmarshal(data, &r); err != nil || r.Revision == 0 {
			return nil, nil, fmt.Errorf(`resourcelock: the value of %q is not an election record: `+
				`choose another name, or delete the value with "dmutex value --delete"`, l.cfg.Name)
		}
	}
	// A write that has reached only a minority appears in some reads and not in others. The elector
	// would take each change for a renewal, and never replace a dead leader.
	if r.Revision > l.seen.Revision || l.outdated {
		l.seen = r
		l.seenData = data
		l.outdated = false
	}
	if len(l.seenData) == 0 {
		return nil, nil, apierrors.NewNotFound(resource(), l.cfg.Name)
	}
	return new(l.seen.LeaderElectionRecord), append([]byte(nil), l.seenData...), nil
}

// Create writes the first election record. If a record exists, the error satisfies IsAlreadyExists.
// After any other error the write may have happened.
func (l *Lock) Create(ctx context.Context, r resourcelock.LeaderElectionRecord) error {
	return l.write(ctx, nil, record{r, 1, rand.Text()}, apierrors.NewAlreadyExists(resource(), l.cfg.Name))
}

// Update replaces the record that this Lock has last read or written. If the record has changed
// since then, the error satisfies IsConflict. After any other error the write may have happened,
// or may still happen unless another write comes first.
//
// A record without a holder releases the leadership. Update refuses to release the leadership of
// another candidate, which an elector attempts if it has not noticed its successor.
func (l *Lock) Update(ctx context.Context, r resourcelock.LeaderElectionRecord) error {
	switch holder := l.seen.HolderIdentity; {
	case holder == l.cfg.Identity && r.HolderIdentity == holder:
		l.renewDeadline, _ = ctx.Deadline()
	case holder != l.cfg.Identity && r.HolderIdentity == "":
		return fmt.Errorf("resourcelock: not releasing %q, because its holder is now %q", l.cfg.Name, holder)
	}
	conflict := apierrors.NewConflict(resource(), l.cfg.Name, errors.New("the record has changed since it was read"))
	return l.write(ctx, l.seenData, record{r, l.seen.Revision + 1, rand.Text()}, conflict)
}

// write replaces the value old with the record r. It returns conflict if it finds another value.
func (l *Lock) write(ctx context.Context, old []byte, r record, conflict error) error {
	data, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("resourcelock: encoding the record of %q: %w", l.cfg.Name, err)
	}
	// Followers count the lease from when they see the write, but the leader counts it from when
	// the write returns. The timeout limits the difference.
	ctx, cancel := context.WithTimeout(ctx, l.cfg.Timeout)
	defer cancel()
	switch swapped, err := l.store.swap(ctx, l.cfg.Name, old, data); {
	case err != nil:
		return fmt.Errorf("resourcelock: writing %q: %w", l.cfg.Name, err)
	case !swapped:
		l.outdated = true
		return conflict
	}
	l.seen = r
	l.seenData = data
	l.outdated = false
	l.renewDeadline = time.Time{}
	return nil
}

// RecordEvent does nothing, because there is no Kubernetes object to which an event could refer.
// The elector logs the same events.
func (*Lock) RecordEvent(string) {}

// Identity returns the identity of this candidate.
func (l *Lock) Identity() string { return l.cfg.Identity }

// Describe returns the name of the lock.
func (l *Lock) Describe() string { return l.cfg.Name }

// resource is the kind of object that the errors for the elector name.
func resource() schema.GroupResource {
	return schema.GroupResource{Group: "dmutex", Resource: "values"}
}
