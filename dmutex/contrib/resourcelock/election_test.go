package resourcelock

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/klog/v2"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/node/lab/testseed"
)

var seedFlag = flag.Uint64("seed", 0, "the seed of the faults; 0 selects TEST_SEED, or the time")

const partitions = 40

// election runs an unchanged elector with the defaults of controller-runtime on each of three
// members, and records how the terms follow each other.
type election struct {
	*dmutextest.Cluster
	t    *testing.T
	rand *rand.Rand

	mu       sync.Mutex
	leaders  int
	leader   string // the candidate that was elected last
	terms    int
	changed  time.Time     // when the number of leaders last changed
	overlap  time.Duration // the longest time with several leaders
	leastGap time.Duration // the shortest time between the terms of different candidates
	// lastWrite is when each candidate's last successful write has returned.
	lastWrite map[string]time.Time
	// longestStop is the longest time for which a leader has continued after its last write.
	longestStop time.Duration
	// onWrite is called at the start of each write, and returns the delay of the response.
	onWrite func(candidate string) time.Duration
}

// elect runs faults during an election in virtual time, and returns the finished election.
func elect(t *testing.T, newLock func(*election, string) resourcelock.Interface, release bool, faults func(*election)) *election {
	seed := *seedFlag
	if seed == 0 {
		seed = testseed.New(t)
	}
	t.Logf("replay the faults with: go test -run '^%s$' -seed %d", t.Name(), seed)
	e := &election{rand: rand.New(rand.NewPCG(seed, 0)), leastGap: time.Hour, lastWrite: map[string]time.Time{}}
	synctest.Test(t, func(t *testing.T) {
		e.t, e.Cluster = t, dmutextest.NewMemory(t, dmutextest.Options{
			Seed: seed, Config: func(string) dmutex.Config { return dmutex.Config{} },
		})
		e.heal()
		var candidates sync.WaitGroup
		defer candidates.Wait()
		ctx, stop := context.WithCancel(klog.NewContext(t.Context(), klog.Logger{}))
		defer stop()
		for _, name := range e.Names() {
			candidates.Go(func() {
				for ctx.Err() == nil { // A manager exits when it loses the leadership, and is restarted.
					e.runElector(ctx, newLock(e, name), release)
				}
			})
		}
		faults(e)
	})
	t.Logf("%d terms, longest overlap %v, shortest gap %v", e.terms, e.overlap, e.leastGap)
	return e
}

func (e *election) runElector(ctx context.Context, lock resourcelock.Interface, release bool) {
	leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock: lock, ReleaseOnCancel: release,
		LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(ctx context.Context) {
				e.count(lock.Identity(), +1)
				<-ctx.Done()
				e.count(lock.Identity(), -1)
			},
			OnStoppedLeading: func() {},
		},
	})
}

// count records the start or the end of a term.
func (e *election) count(candidate string, change int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch since := time.Since(e.changed); {
	case e.leaders > 1:
		e.overlap, e.leastGap = max(e.overlap, since), 0
	case e.leaders == 0 && candidate != e.leader:
		e.leastGap = min(e.leastGap, since)
	}
	if change > 0 {
		e.leader, e.terms = candidate, e.terms+1
	} else {
		e.longestStop = max(e.longestStop, time.Since(e.lastWrite[candidate]))
	}
	e.leaders, e.changed = e.leaders+change, time.Now()
}

func (e *election) heal() {
	e.SetLink(dmutextest.Link{Delay: 10 * time.Millisecond, Jitter: 5 * time.Millisecond})
}

func (e *election) upTo(d time.Duration) time.Duration { return time.Duration(e.rand.Int64N(int64(d))) }

// settledLeader lets the election settle, and returns its leader.
func (e *election) settledLeader() string {
	time.Sleep(30*time.Second + e.upTo(2*time.Second))
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.leaders == 0 {
		e.t.Fatal("there is no leader 30 s after the network has healed")
	}
	return e.leader
}

func (e *election) partition(name string, d time.Duration) {
	e.Isolate(name)
	time.Sleep(d)
	e.heal()
}

// partitionInWrite lets a follower attempt a write, as its elector does after a pause. It
// partitions the follower while it holds the lock.
func (e *election) partitionInWrite(name string) {
	ctx, cancel := context.WithTimeout(context.Background(), DefaultTimeout)
	defer cancel()
	healed := make(chan struct{})
	time.AfterFunc(35*time.Millisecond, func() {
		defer close(healed)
		e.partition(name, 40*time.Second)
	})
	_, _ = lockerStore{e.Node(name).Locker, DefaultTimeout}.swap(ctx, "operator", nil, nil)
	<-healed
}

// awaitWrite blocks until the candidate starts a write, and delays the response to that write.
func (e *election) awaitWrite(candidate string, delay time.Duration) {
	started := make(chan struct{})
	e.mu.Lock()
	e.onWrite = func(writer string) time.Duration {
		if writer != candidate {
			return 0
		}
		e.onWrite = nil
		close(started)
		return delay
	}
	e.mu.Unlock()
	<-started
}

// observedStore calls the election's onWrite, and sets its lastWrite.
type observedStore struct {
	lockerStore
	e    *election
	name string
}

func (s observedStore) swap(ctx context.Context, name string, old, data []byte) (bool, error) {
	var delay time.Duration
	s.e.mu.Lock()
	if s.e.onWrite != nil {
		delay = s.e.onWrite(s.name)
	}
	s.e.mu.Unlock()
	swapped, err := s.lockerStore.swap(ctx, name, old, data)
	select {
	case <-time.After(delay):
		if s.e.mu.Lock(); swapped && err == nil {
			s.e.lastWrite[s.name] = time.Now()
		}
		s.e.mu.Unlock()
		return swapped, err
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

func adapter(e *election, name string) resourcelock.Interface {
	lock, _ := newLock(observedStore{lockerStore{e.Node(name).Locker, DefaultTimeout}, e, name}, Config{Name: "operator", Identity: name})
	return lock
}

func partitionLeader(e *election) {
	for range partitions {
		e.partition(e.settledLeader(), 40*time.Second)
	}
}

// The leader holds the dmutex lock at the start of the partition, and the outcome of its write is
// unknown. Some partitions end while the elector gives up.
func partitionLeaderInWrite(e *election) {
	for range partitions {
		leader := e.settledLeader()
		e.awaitWrite(leader, 0)
		time.Sleep(e.upTo(80 * time.Millisecond))
		e.partition(leader, 11*time.Second+e.upTo(20*time.Second))
	}
}

// The followers see the leader's last renewal long before the leader does.
func partitionLeaderAfterLateResponse(e *election) {
	for range partitions {
		leader := e.settledLeader()
		e.awaitWrite(leader, e.upTo(3*DefaultTimeout))
		time.Sleep(100 * time.Millisecond)
		e.partition(leader, 40*time.Second)
	}
}

func TestNeverTwoLeaders(t *testing.T) {
	for name, faults := range map[string]func(*election){
		"Partition": partitionLeader, "InWrite": partitionLeaderInWrite, "LateResponse": partitionLeaderAfterLateResponse,
	} {
		for suffix, release := range map[string]bool{"": false, "WithRelease": true} {
			t.Run(name+suffix, func(t *testing.T) {
				e := elect(t, adapter, release, faults)
				if e.overlap > 0 || e.leastGap < time.Second || e.terms <= partitions/2 {
					t.Error("want a new term after most partitions, and at least a second between two terms")
				}
				if e.longestStop > 12*time.Second {
					t.Errorf("a leader continued for %v after its last renewal, want RetryPeriod + RenewDeadline", e.longestStop)
				}
			})
		}
	}
}

func TestLeaderSurvives(t *testing.T) {
	for name, fault := range map[string]func(e *election, leader string){
		"ShortPartition": func(e *election, leader string) { e.partition(leader, 3*time.Second) },
		"PartitionedFollower": func(e *election, leader string) {
			if name := e.Names()[e.rand.IntN(3)]; name != leader {
				e.partition(name, 40*time.Second)
			}
		},
		"FollowerDiesInWrite": func(e *election, leader string) {
			if name := e.Names()[e.rand.IntN(3)]; name != leader {
				e.partitionInWrite(name)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := elect(t, adapter, true, func(e *election) {
				for range partitions {
					fault(e, e.settledLeader())
				}
			})
			if e.terms != 1 {
				t.Error("want one term")
			}
		})
	}
}

// heldLock is the obvious adapter, in which the leader is whoever holds the dmutex lock.
type heldLock struct {
	node  *dmutex.Node
	lease *dmutex.Lease
}

func (l *heldLock) Get(context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	return &resourcelock.LeaderElectionRecord{}, nil, nil
}

func (l *heldLock) Update(ctx context.Context, _ resourcelock.LeaderElectionRecord) (err error) {
	if l.lease == nil || l.lease.Remaining() <= 0 {
		l.lease, err = l.node.Mutex("operator").TryLock(ctx)
	}
	return err
}

func (*heldLock) Create(context.Context, resourcelock.LeaderElectionRecord) error {
	return errors.ErrUnsupported
}
func (*heldLock) RecordEvent(string) {}
func (l *heldLock) Identity() string { return l.node.Name() }
func (*heldLock) Describe() string   { return "operator" }

func TestHoldingTheLockGivesTwoLeaders(t *testing.T) {
	obvious := func(e *election, name string) resourcelock.Interface { return &heldLock{node: e.Node(name)} }
	if e := elect(t, obvious, false, partitionLeader); e.overlap == 0 {
		t.Error("the checker has not noticed two leaders")
	}
}
