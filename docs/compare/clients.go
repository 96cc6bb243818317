package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	mathrand "math/rand/v2"
	"strconv"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/treequorum/dmutex/dmutex"
)

// A view is what a caller knows about a cluster.
type view struct {
	addrs    []string      // The addresses of all servers.
	first    int           // The index of the agent that a caller of only one agent uses.
	local    string        // The server nearest to the caller, or empty if it has none.
	ttl      time.Duration // The lease TTL.
	callers  int           // The number of goroutines that may use the client at once.
	slots    int           // The limit of each semaphore, or zero for mutexes.
	longHold bool          // dmutex uses the options of "dmutex lock", and waits for the fencing token.
}

// A client acquires a lock. It has its own connections, which stay open until the program exits.
type client func(ctx context.Context, name string) (held, error)

type held struct {
	unlock func() error // Fails if the lock was lost.
	renew  func() error // Nil if the library renews by itself.
}

// keep renews the lock three times per TTL until ctx is done, as the client of etcd does. It
// continues after a failed renewal, because the next one may succeed.
func (h held) keep(ctx context.Context, ttl time.Duration) {
	for sleep(ctx, ttl/renewalsPerTTL) == nil {
		if h.renew != nil {
			_ = h.renew()
		}
	}
}

func dmutexConfig(name string, v view) dmutex.Config {
	cfg := dmutex.Config{Credentials: dmutex.Insecure()}
	cfg.Name = name
	cfg.LeaseTTL = v.ttl
	for i, addr := range v.addrs {
		cfg.Peers = append(cfg.Peers, dmutex.Peer{Name: strconv.Itoa(i), Addr: addr})
	}
	return cfg
}

func dialDmutex(_ context.Context, v view) (client, error) {
	cfg := dmutexConfig(rand.Text(), v)
	cfg.Role = dmutex.RoleClient
	node, err := dmutex.Start(cfg)
	var opts []dmutex.Option
	if v.ttl == shortTTL { // Every other TTL is that of the members.
		opts = append(opts, dmutex.WithTTL(v.ttl))
	}
	if v.slots > 0 {
		opts = append(opts, dmutex.WithLimit(v.slots))
	}
	if v.longHold {
		opts = append(opts, dmutex.WithLongHold(), dmutex.WithToken())
	}
	return func(ctx context.Context, name string) (held, error) {
		lease, err := node.Mutex(name, opts...).Lock(ctx)
		if err != nil {
			return held{}, err
		}
		if v.longHold {
			if _, err := lease.Token(ctx); err != nil {
				return held{}, errors.Join(err, lease.Unlock())
			}
		}
		return held{unlock: lease.Unlock}, nil
	}, err
}

func dialLongHolds(ctx context.Context, v view) (client, error) {
	v.longHold = true
	return dialDmutex(ctx, v)
}

// fastRetry replaces the libraries' long pauses between attempts, which would dominate the results.
type fastRetry struct{}

func (fastRetry) NextBackoff() time.Duration {
	return time.Millisecond + mathrand.N(2*time.Millisecond)
}

// dialRedis sets the pool's size, because on few cores the default makes goroutines wait for a
// connection. It opens the connections in advance, because each needs round trips of its own.
func dialRedis(ctx context.Context, addr string, callers int) (*redis.Client, error) {
	conn := redis.NewClient(&redis.Options{Addr: addr, PoolSize: callers})
	return conn, together(ctx, callers, func(ctx context.Context, _ int) error { return conn.Ping(ctx).Err() })
}

func dialRedsync(ctx context.Context, v view) (client, error) {
	var pools []redsyncredis.Pool
	for _, addr := range v.addrs {
		conn, err := dialRedis(ctx, addr, v.callers)
		if err != nil {
			return nil, err
		}
		pools = append(pools, goredis.NewPool(conn))
	}
	locks := redsync.New(pools...)
	opts := []redsync.Option{
		redsync.WithExpiry(v.ttl), redsync.WithTries(math.MaxInt),
		redsync.WithFailFast(v.local != ""), // By default, redsync waits for the farthest server.
		redsync.WithRetryDelayFunc(func(int) time.Duration { return fastRetry{}.NextBackoff() }),
	}
	return func(ctx context.Context, name string) (held, error) {
		m := locks.NewMutex(name, opts...)
		return held{
			unlock: func() error { return agreed(m.UnlockContext(context.WithoutCancel(ctx))) },
			renew:  func() error { return agreed(m.ExtendContext(ctx)) },
		}, m.LockContext(ctx)
	}, nil
}

func agreed(ok bool, err error) error {
	if !ok && err == nil {
		return errors.New("too few servers agreed")
	}
	return err
}

func dialRedislock(ctx context.Context, v view) (client, error) {
	conn, err := dialRedis(ctx, v.addrs[0], v.callers)
	if err != nil {
		return nil, err
	}
	locks := redislock.New(conn)
	opts := &redislock.Options{RetryStrategy: fastRetry{}}
	return func(ctx context.Context, name string) (held, error) {
		lock, err := locks.Obtain(ctx, name, v.ttl, opts)
		return held{
			unlock: func() error { return lock.Release(ctx) },
			renew:  func() error { return lock.Refresh(ctx, v.ttl, nil) },
		}, err
	}, nil
}

// connectEtcd connects to the caller's nearest member, or else to all members.
func connectEtcd(v view) (*etcd.Client, error) {
	if v.local != "" {
		v.addrs = []string{v.local}
	}
	return etcd.New(etcd.Config{Endpoints: v.addrs, Logger: zap.NewNop()})
}

func dialEtcd(ctx context.Context, v view) (client, error) {
	conn, err := connectEtcd(v)
	if err != nil {
		return nil, err
	}
	return newEtcdSession(ctx, conn, v.ttl)
}

func newEtcdSession(ctx context.Context, conn *etcd.Client, ttl time.Duration) (client, error) {
	// Create the etcd lease separately, so that ctx limits the wait for the cluster but not the
	// lifetime of the session. The TTL is in whole seconds, and the server raises it to its minimum.
	lease, err := conn.Grant(ctx, int64(math.Ceil(ttl.Seconds())))
	if err != nil {
		return nil, fmt.Errorf("no lease: %w", err)
	}
	session, err := concurrency.NewSession(conn, concurrency.WithLease(lease.ID))
	return func(ctx context.Context, name string) (held, error) {
		m := concurrency.NewMutex(session, name)
		unlock := func() error {
			select {
			case <-session.Done():
				return concurrency.ErrSessionExpired
			default:
				return m.Unlock(context.WithoutCancel(ctx))
			}
		}
		return held{unlock: unlock}, m.Lock(ctx)
	}, err
}
