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
	addrs []string      // The addresses of all servers.
	local string        // The server at the caller's site, or empty on localhost.
	ttl   time.Duration // The lease TTL.
}

// A client acquires a lock. It has its own connections, which stay open until the program exits.
type client func(ctx context.Context, name string) (held, error)

type held struct {
	unlock func() error
	renew  func() error // Nil if the library renews by itself.
}

func dmutexConfig(name string, v view) dmutex.Config {
	cfg := dmutex.DefaultLANConfig()
	cfg.Name = name
	cfg.LeaseTTL = v.ttl
	for i, addr := range v.addrs {
		cfg.Peers = append(cfg.Peers, dmutex.Peer{Name: strconv.Itoa(i), Addr: addr})
	}
	return cfg
}

func dialDmutex(_ context.Context, v view) (client, error) {
	cfg := dmutexConfig(rand.Text(), v)
	cfg.Client = true
	node, err := dmutex.Start(cfg)
	return func(ctx context.Context, name string) (held, error) {
		lease, err := node.Mutex(name).Lock(ctx)
		if err != nil {
			return held{}, err
		}
		return held{unlock: lease.Unlock}, nil
	}, err
}

// fastRetry replaces the libraries' long pauses between attempts, which would dominate the results.
type fastRetry struct{}

func (fastRetry) NextBackoff() time.Duration {
	return time.Millisecond + mathrand.N(2*time.Millisecond)
}

// dialRedis sets the pool's size, because on few cores the default makes goroutines wait for a
// connection. It opens the connections in advance, because each needs round trips of its own.
func dialRedis(ctx context.Context, addr string) (*redis.Client, error) {
	conn := redis.NewClient(&redis.Options{Addr: addr, PoolSize: goroutines})
	return conn, together(ctx, goroutines, func(ctx context.Context, _ int) error { return conn.Ping(ctx).Err() })
}

func dialRedsync(ctx context.Context, v view) (client, error) {
	var pools []redsyncredis.Pool
	for _, addr := range v.addrs {
		conn, err := dialRedis(ctx, addr)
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
			unlock: func() error { return agreed(m.UnlockContext(ctx)) },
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
	conn, err := dialRedis(ctx, v.addrs[0])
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

// connectEtcd connects to the member at the caller's site, or to all members on localhost.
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
	// Create the etcd lease separately, so that ctx limits the wait for the cluster but not the
	// lifetime of the session.
	lease, err := conn.Grant(ctx, int64(v.ttl/time.Second))
	if err != nil {
		return nil, fmt.Errorf("no lease: %w", err)
	}
	session, err := concurrency.NewSession(conn, concurrency.WithLease(lease.ID))
	return func(ctx context.Context, name string) (held, error) {
		m := concurrency.NewMutex(session, name)
		return held{unlock: func() error { return m.Unlock(ctx) }}, m.Lock(ctx)
	}, err
}
