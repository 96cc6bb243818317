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

// ttl is the lease TTL in all systems.
const ttl = 3 * time.Second

// A client acquires a lock. It has its own connections, which stay open until the program exits.
type client func(ctx context.Context, name string) (held, error)

type held struct {
	unlock func() error
	renew  func() error // Nil if the library renews by itself.
}

func dmutexConfig(name string, addrs []string) dmutex.Config {
	cfg := dmutex.DefaultLANConfig()
	cfg.Name, cfg.LeaseTTL = name, ttl
	for i, addr := range addrs {
		cfg.Peers = append(cfg.Peers, dmutex.Peer{Name: strconv.Itoa(i), Addr: addr})
	}
	return cfg
}

func dialDmutex(_ context.Context, addrs []string) (client, error) {
	cfg := dmutexConfig(rand.Text(), addrs)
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

// dialRedis sets the pool's size, because on few cores the default makes goroutines wait for a connection.
func dialRedis(addr string) *redis.Client {
	return redis.NewClient(&redis.Options{Addr: addr, PoolSize: goroutines})
}

func dialRedsync(_ context.Context, addrs []string) (client, error) {
	var pools []redsyncredis.Pool
	for _, addr := range addrs {
		pools = append(pools, goredis.NewPool(dialRedis(addr)))
	}
	locks := redsync.New(pools...)
	opts := []redsync.Option{
		redsync.WithExpiry(ttl), redsync.WithTries(math.MaxInt),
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

func dialRedislock(_ context.Context, addrs []string) (client, error) {
	locks, opts := redislock.New(dialRedis(addrs[0])), &redislock.Options{RetryStrategy: fastRetry{}}
	return func(ctx context.Context, name string) (held, error) {
		lock, err := locks.Obtain(ctx, name, ttl, opts)
		return held{
			unlock: func() error { return lock.Release(ctx) },
			renew:  func() error { return lock.Refresh(ctx, ttl, nil) },
		}, err
	}, nil
}

func dialEtcd(ctx context.Context, addrs []string) (client, error) {
	conn, err := etcd.New(etcd.Config{Endpoints: addrs, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	// Create the etcd lease separately, so that ctx limits the wait for the cluster but not the
	// lifetime of the session.
	lease, err := conn.Grant(ctx, int64(ttl/time.Second))
	if err != nil {
		return nil, fmt.Errorf("no lease: %w", err)
	}
	session, err := concurrency.NewSession(conn, concurrency.WithLease(lease.ID))
	return func(ctx context.Context, name string) (held, error) {
		m := concurrency.NewMutex(session, name)
		return held{unlock: func() error { return m.Unlock(ctx) }}, m.Lock(ctx)
	}, err
}
