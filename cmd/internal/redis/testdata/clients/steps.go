// Steps takes a lock through the life that all steps.* share, and prints what its client says. A holder
// talks to the first address, a rival to the second. .ci/clients compares the words at Redis and at agents.
//
// With three addresses it is a Redlock client that takes them for independent servers.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

const short = 300 * time.Millisecond

func main() {
	var servers []*redis.Client
	for _, host := range os.Args[1:] {
		servers = append(servers, redis.NewClient(&redis.Options{Addr: host + ":6379"}))
	}
	if len(servers) == 3 {
		locks := redsync.New(goredis.NewPool(servers[0]), goredis.NewPool(servers[1]), goredis.NewPool(servers[2]))
		say("redsync")(strconv.Quote(fmt.Sprint(locks.NewMutex("three").TryLock())))
		return
	}
	withRedsync(redsync.New(goredis.NewPool(servers[0])), redsync.New(goredis.NewPool(servers[1])))
	withRedislock(context.Background(), redislock.New(servers[0]), redislock.New(servers[1]))
}

func say(step string) func(...any) {
	return func(results ...any) { fmt.Println(step+":", results) }
}

func withRedsync(holder, rival *redsync.Redsync) {
	m, other := holder.NewMutex("k", redsync.WithExpiry(2*time.Second)), rival.NewMutex("k", redsync.WithValue("other"))
	say("redsync lock")(m.TryLock())
	say("redsync lock while busy")(other.TryLock())
	say("redsync extend")(m.Extend())
	say("redsync release by another")(other.Unlock())
	say("redsync release")(m.Unlock())
	m = rival.NewMutex("k", redsync.WithExpiry(short), redsync.WithTimeoutFactor(0.5))
	say("redsync lock by the rival")(m.TryLock())
	time.Sleep(2 * short)
	say("redsync extend after expiry")(m.Extend())
	say("redsync release after expiry")(m.Unlock())
}

func withRedislock(ctx context.Context, holder, rival *redislock.Client) {
	lock, err := holder.Obtain(ctx, "k", 2*time.Second, nil)
	say("redislock lock")(err)
	_, err = rival.Obtain(ctx, "k", 2*time.Second, nil)
	say("redislock lock while busy")(err)
	say("redislock extend")(lock.Refresh(ctx, 2*time.Second, nil))
	say("redislock release")(lock.Release(ctx))
	other, err := rival.Obtain(ctx, "k", short, nil)
	say("redislock lock by the rival")(err)
	say("redislock release by another")(lock.Release(ctx))
	time.Sleep(2 * short)
	say("redislock extend after expiry")(other.Refresh(ctx, short, nil))
	say("redislock release after expiry")(other.Release(ctx))
}
