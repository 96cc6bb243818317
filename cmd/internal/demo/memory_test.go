package demo

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/chaos"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/status"
)

// memory is a cluster of real nodes in virtual time. What goes wrong in it, its functions
// say; nil: nothing.
type memory struct {
	*dmutextest.Cluster

	t     testing.TB
	epoch time.Time
	lives int // of all nodes together

	startErr func(lives int) error
	lockErr  func(node string) error
	starves  func(node string, lives int) bool
	token    func(token uint64) uint64
}

// newMemory returns a cluster of which nothing runs. Only inside a bubble.
func newMemory(t testing.TB) *memory { return &memory{t: t, epoch: time.Now()} }

func (m *memory) Nodes() []string    { return []string{"n01", "n02", "n03"} }
func (m *memory) Now() time.Duration { return time.Since(m.epoch) + time.Hour }
func (m *memory) Check(string) error { return nil }

func (m *memory) Tree(lock string) (root, drawn string, err error) {
	cluster, err := m.Node("n01").Inspect(context.Background(), lock)
	return cluster.Tree[0].Name, "", err
}

func (m *memory) StartAll(context.Context) error {
	m.Cluster = dmutextest.NewMemory(m.t, dmutextest.Options{})
	m.lives = 3
	return m.started()
}

func (m *memory) Start(_ context.Context, node string) error {
	m.lives++
	_, err := m.Restart(node)
	if err == nil {
		err = m.started()
	}
	return err
}

func (m *memory) started() error {
	if m.startErr == nil {
		return nil
	}
	return m.startErr(m.lives)
}

func (m *memory) Kill(node string) error {
	m.Cluster.Kill(node)
	return nil
}

func (m *memory) Status(_ context.Context, node string) (status.Node, error) {
	return m.Node(node).Status(), nil
}

func (m *memory) Acquire(ctx context.Context, node, lock string) (chaos.Lease, error) {
	if m.lockErr != nil {
		if err := m.lockErr(node); err != nil {
			return nil, err
		}
	}
	if m.starves != nil && m.starves(node, m.lives) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	held, err := m.Node(node).Mutex(lock).Lock(ctx)
	if err != nil {
		return nil, err
	}
	l := &memoryLease{Lease: held, memory: m}
	go func() {
		if token, err := held.Token(held.Context()); err == nil {
			if m.token != nil {
				token = m.token(token)
			}
			l.token.Store(token)
		}
	}()
	return l, nil
}

type memoryLease struct {
	*dmutex.Lease
	*memory

	token atomic.Uint64
}

func (l *memoryLease) Deadline() time.Duration { return l.Now() + l.Remaining() }
func (l *memoryLease) Lost() <-chan struct{}   { return l.Context().Done() }
func (l *memoryLease) Token() uint64           { return l.token.Load() }
func (l *memoryLease) Release()                { _ = l.Unlock() }
