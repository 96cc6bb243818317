package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"time"

	etcd "go.etcd.io/etcd/client/v3"

	"github.com/treequorum/dmutex/dmutex"
)

// valueBytes is the size of a counter's value, including padding.
const valueBytes = 200

var errLostUpdate = errors.New("an update was lost")

// An updater reads a durable counter, increments it atomically, and returns the new count.
type updater func(ctx context.Context, name string) (uint64, error)

// incremented returns the value that follows old, which is empty at first.
func incremented(old []byte) (next []byte, count uint64) {
	next = make([]byte, valueBytes)
	copy(next, old)
	count = binary.BigEndian.Uint64(next) + 1
	binary.BigEndian.PutUint64(next, count)
	return next, count
}

func dialDmutexUpdater(v view) (updater, error) {
	cfg := dmutexConfig(rand.Text(), v)
	cfg.Role = dmutex.RoleClient
	node, err := dmutex.Start(cfg)
	return dmutexUpdater(node), err
}

func dmutexUpdater(node *dmutex.Node) updater {
	return func(ctx context.Context, name string) (count uint64, err error) {
		err = node.Mutex(name).Update(ctx, func(value dmutex.Value) dmutex.Value {
			value.Data, count = incremented(value.Data)
			return value
		})
		return count, err
	}
}

func dialEtcdUpdater(v view) (updater, error) {
	conn, err := connectEtcd(v)
	return func(ctx context.Context, name string) (uint64, error) {
		got, err := conn.Get(ctx, name)
		if err != nil {
			return 0, err
		}
		var old []byte
		var revision int64
		if len(got.Kvs) > 0 {
			old = got.Kvs[0].Value
			revision = got.Kvs[0].ModRevision
		}
		next, count := incremented(old)
		unchanged := etcd.Compare(etcd.ModRevision(name), "=", revision)
		swap, err := conn.Txn(ctx).If(unchanged).Then(etcd.OpPut(name, string(next))).Commit()
		if err == nil && !swap.Succeeded {
			err = errors.New("an uncontended compare-and-swap has failed")
		}
		return count, err
	}, err
}

// measureUpdates measures the systems of a set that store values, in random order.
func measureUpdates(ctx context.Context, set []*cluster, d time.Duration, t *table) error {
	for _, callers := range []int{1, goroutines} {
		label := "updates of a durable value"
		if callers > 1 {
			label = fmt.Sprintf("%d goroutines update durable values", callers)
		}
		for _, i := range mathrand.Perm(len(set)) {
			c := set[i]
			if c.updaters == nil {
				continue
			}
			rate, err := updateRate(ctx, c.updaters[0], callers, d)
			if err != nil {
				return fmt.Errorf("%s: %w", c.title, err)
			}
			t.add(localhost, c.title, figure{label, rate, showRate})
		}
	}
	return nil
}

// updateRate returns the updates per second of callers that each increment their own counter.
func updateRate(ctx context.Context, update updater, callers int, d time.Duration) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, d+patience)
	defer cancel()
	prefix := newName()
	counts := make([]uint64, callers)
	updates, seconds, err := repeat(ctx, callers, d, func(ctx context.Context, i int) error {
		count, err := update(ctx, fmt.Sprint(prefix, "/", i))
		counts[i]++
		if err == nil && count != counts[i] {
			return errLostUpdate
		}
		return err
	})
	return updates / seconds, err
}
