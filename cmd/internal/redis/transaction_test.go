package redis

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

func TestAKeyIsALockOfTheCluster(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		a, b := c.dial("n01"), c.dial("n02")
		a.says("CLIENT SETNAME cron -> +OK\nSET k 1 NX EX 60 -> +OK\nSET forever 1 -> +OK\nDMUTEX.TOKEN k 2 -> nil")
		first := a.do("DMUTEX.TOKEN k 1")
		a.Close()
		b.says(`SET k 1 NX EX 60 -> nil
			GET k -> 'dmutex:n01'
			TTL k -> :60
			TTL forever -> :-1
			DEL k -> -ERR lock "k" is held by a dmutex caller on node n01
			SET k dmutex:n01 -> -ERR lock "k" is held...
			PEXPIRE k 1 -> -ERR lock "k" is held...
			MSETNX j 1 k 1 -> :0
			EXISTS j -> :0
			DBSIZE -> :0
			` + release + "k 1 -> :0\n" + acquire + "k 1 -> nil")
		if _, err := c.Node("n03").Mutex("k").TryLock(c.t.Context()); err == nil || !strings.Contains(err.Error(), "redis 127.0.0.1:50000 cron") {
			c.t.Errorf("TryLock: %v, want the client's address and name", err)
		}
		time.Sleep(time.Minute)
		b.says("SET k 1 NX -> +OK")
		if second := b.do("DMUTEX.TOKEN k 1"); second <= first || second[0] != ':' {
			c.t.Errorf("tokens %s, then %s", first, second)
		}
		if _, err := c.Node("n03").ForceUnlock(c.t.Context(), "k", "test"); err != nil {
			c.t.Fatal(err)
		}
		b.says(release + "k 1 -> :0")
		time.Sleep(time.Second)
		s := c.door("n02").store
		if s.get("k") != nil || len(s.turns) > 0 || len(c.log.AllEntries()) != 2 {
			c.t.Errorf("left: %v, %v; %d lines in the log, want one for each door's long TTL", s.keys, s.turns, len(c.log.AllEntries()))
		}
	})
}

func TestALockTakesOneRoundTripAndTheRestNone(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		a := c.dial("n01")
		for _, lock := range []string{"SET k v NX PX 2700", "SET k v NX", acquire + "k v"} {
			began := time.Now()
			a.says(lock + " -> +OK\nSET k w NX -> nil\nPEXPIRE k 2000 -> :1\n" + release + "k v -> :1")
			if took := time.Since(began); took != roundTrip {
				c.t.Errorf("%s took %v, want %v", lock, took, roundTrip)
			}
		}
	})
}

// The holder goes on extending while its agent is in trouble, and believes each OK.
func TestAnOKHoldsForItsTTL(t *testing.T) {
	for name, hurt := range map[string]func(*cluster){
		"cut off": func(c *cluster) { c.Links().Isolate("n01") },
		"killed":  func(c *cluster) { c.Kill("n01") },
		"stopped": func(c *cluster) { c.Node("n01").Close(c.t.Context()) },
	} {
		for _, members := range []int{3, 7} {
			for _, ttl := range []time.Duration{time.Second, 2700 * time.Millisecond} {
				t.Run(fmt.Sprint(name, members, ttl), func(t *testing.T) {
					inCluster(t, members, func(c *cluster) { holdThrough(c, ttl, hurt) })
				})
			}
		}
	}
}

func holdThrough(c *cluster, ttl time.Duration, hurt func(*cluster)) {
	a, b := c.dial("n01"), c.dial("n02")
	until := time.Now().Add(ttl)
	a.says(fmt.Sprintf("SET k a NX PX %d -> +OK", ttl.Milliseconds()))
	hurt(c)
	var holder sync.WaitGroup
	holder.Go(func() {
		for range 50 {
			if sent := time.Now(); a.do(fmt.Sprint("PEXPIRE k ", ttl.Milliseconds())) == ":1" {
				until = sent.Add(ttl)
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
	for b.do("SET k b NX") != "+OK" {
		time.Sleep(roundTrip)
	}
	taken := time.Now()
	holder.Wait()
	if taken.Before(until) {
		c.t.Errorf("two holders for %v", until.Sub(taken))
	}
}

func TestOfThoseWhoTryOnceOneWins(t *testing.T) {
	for _, members := range []int{3, 7} {
		inCluster(t, members, func(c *cluster) {
			for round := range 30 {
				var wg sync.WaitGroup
				replies := make([]string, members)
				for i, name := range c.Names() {
					conn, command := c.dial(name), "SETNX k%d 1"
					if i > round%members { // these only look, which must not get in the way
						command = "TYPE k%d"
					}
					wg.Go(func() {
						time.Sleep(time.Duration((members-i)*(round%4)) * time.Millisecond)
						replies[i] = conn.do(fmt.Sprintf(command, round))
					})
				}
				wg.Wait()
				if all := strings.Join(replies, " "); strings.Count(all, ":1") != 1 || strings.Contains(all, "-") {
					c.t.Errorf("round %d: %s", round, all)
				}
			}
		})
	}
}

// The answer to a release is with its client before the members have heard of it.
func TestAReleasedKeyIsFreeAtAllAgents(t *testing.T) {
	for _, members := range []int{3, 7} {
		inCluster(t, members, func(c *cluster) {
			a := c.dial("n01")
			for _, name := range c.Names()[1:] {
				b := c.dial(name)
				for _, next := range []string{"GET k -> nil", "SETNX k w -> :1\nDEL k -> :1"} {
					a.says("SETNX k v -> :1")
					b.says("SETNX k w -> :0")
					a.says(release + "k v -> :1")
					b.says(next)
				}
			}
		})
	}
}

// A try is spent on finding the member silent, and that takes longer than the key is to live.
func TestASilentMemberCostsNeitherTheLockNorItsTTL(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.Links().SetAll(func(from, to string) dmutextest.Link { // a little slower than the nodes expect
			return dmutextest.Link{Delay: 2 * roundTrip, Cut: from == "n03" || to == "n03"}
		})
		var wg sync.WaitGroup
		for key := range 20 {
			a := c.dial("n01")
			wg.Go(func() {
				a.says(fmt.Sprintf("SET k%d v NX PX 100 -> +OK", key))
				time.Sleep(90 * time.Millisecond)
				a.says(fmt.Sprintf("GET k%d -> 'v'", key))
			})
		}
		wg.Wait()
	})
}

func TestLooksAtOtherKeysDoNotUseUpATTL(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.dial("n01").says(`EVAL "redis.call('exists', unpack(KEYS)) return redis.call('set', KEYS[1], 'v', 'px', 110)" 12 a b c d e f g h i j k l -> +OK
			PTTL a -> :110`)
	})
}

func TestADoorThatDiesWhileItLooksStallsNoCommand(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		lease, err := c.Node("n02").Mutex("k", dmutex.WithLabel(lookLabel)).Lock(c.t.Context())
		if err != nil {
			c.t.Fatal(err)
		}
		defer lease.Unlock()
		began := time.Now()
		if c.dial("n01").says("SETNX k v -> :0"); time.Since(began) > leaseTTL/4 {
			c.t.Errorf("it took %v, want about T/8", time.Since(began))
		}
	})
}

// Clients send all of a transaction before they read the first reply.
func TestNothingRunsBehindMULTI(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		for _, end := range []string{"EXEC -> -EXECABORT...", "DISCARD -> +OK", "RESET -> +RESET"} {
			c.dial("n01").says("MULTI -> +OK\nSET k v NX -> -ERR unknown command 'MULTI'...\n" + end + "\nEXISTS k -> :0")
		}
	})
}

func TestAKeptLockIsFree(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.dial("n01").says(strings.Repeat("GET k -> nil\n", 20))
		c.dial("n02").says("SETNX k v -> :1")
	})
}

func TestACrowdSharesAnAnswer(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.dial("n01").says("SETNX k v -> :1")
		c.dial("n02").says("SETNX k v -> :0")
		const one = roundTrip + 10*time.Millisecond // for a Release that may be on its way
		began := time.Now()
		var wg sync.WaitGroup
		for range 100 {
			conn := c.dial("n02")
			wg.Go(func() { conn.says("SETNX k w -> :0") })
		}
		if wg.Wait(); time.Since(began) > 2*one {
			c.t.Errorf("100 clients took %v to hear that it is busy, want twice as long as one (%v)", time.Since(began), one)
		}
	})
}

func TestWithoutAQuorumNeitherOKNorNil(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		a := c.dial("n01")
		c.Kill("n02")
		c.Kill("n03")
		a.says("SET k v NX -> -CLUSTERDOWN dmutex: no quorum for lock \"k\"...\nGET k -> -CLUSTERDOWN...\n" + release + "k v -> -CLUSTERDOWN...")
		time.Sleep(leaseTTL)
		a.says("SET k v NX -> -CLUSTERDOWN...no answer from n02, n03...\nINFO -> ...loading:0...")
		c.Restart("n02")
		time.Sleep(leaseTTL / 2)
		a.says("SET k v NX -> -LOADING...\nINFO -> ...loading:1...")
		time.Sleep(2 * leaseTTL)
		a.says("SET k v NX -> +OK\nINFO -> ...loading:0...")
	})
}

func TestARedlockClientWithSeveralAddressesIsTold(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		const random = "3f9c2a7be41d08566a01"
		a, b := c.dialFrom("n01", "10.0.0.7"), c.dialFrom("n02", "10.0.0.7")
		a.says("SETNX k " + random + " -> :1\nSETNX cron the-same-on-all-hosts -> :1")
		b.says("SETNX k " + random + " -> -ERR ...one agent only...\n" + acquire + "k " + random + " -> -ERR ...one agent only...")
		b.says("SETNX k 0" + random + " -> :0\nSETNX cron the-same-on-all-hosts -> :0")
		c.dialFrom("n02", "10.0.0.8").says("SETNX k " + random + " -> :0")
		c.dial("n01").says("SETNX job " + random + " -> :1")
		c.dial("n02").says("SETNX job " + random + " -> :0")
		all, _ := c.Node("n03").Inspect(c.t.Context())
		if slices.ContainsFunc(all.Locks, func(l dmutex.LockInfo) bool { return strings.Contains(l.Holder.Label, random) }) {
			c.t.Error("a label shows the value")
		}
	})
}

func TestACleanRestartKeepsKeys(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("clean restarts need Linux")
	}
	inCluster(t, 3, func(c *cluster) {
		a := c.dial("n01")
		a.says("SELECT 2 -> +OK\nSET k \xff EX 60 -> +OK\nSET short v PX 100 -> +OK\nSET long v -> +OK")
		for range 2 {
			c.Node("n01").Close(c.t.Context())
			a.says("DEL k -> -LOADING...")
			time.Sleep(time.Second)
			c.Restart("n01")
			a = c.dial("n01")
			time.Sleep(9 * time.Second)
			a.says("SELECT 2 -> +OK\nDBSIZE -> :2")
		}
		c.dial("n02").says("SETNX db2/k w -> :0\nSETNX db2/short w -> :1")
		a.says("TTL k -> :40\nTTL long -> :-1\n" + release + "k \xff -> :1")
	})
}

func TestAScriptLearnsWhenABusyKeyEnds(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.dial("n01").says("SET k v EX 60 -> +OK")
		c.dial("n02").says(`EVAL "return redis.call('set', KEYS[1], 'w', 'nx') or redis.call('ttl', KEYS[1])" 1 k -> :60`)
	})
}

func TestReadersDoNotMakeAFreeLockBusy(t *testing.T) {
	for _, members := range []int{3, 15} {
		inCluster(t, members, func(c *cluster) {
			var wg sync.WaitGroup
			for _, name := range c.Names()[1:] {
				reader := c.dial(name)
				wg.Go(func() {
					for range 20 {
						reader.says("GET free -> nil")
					}
				})
				other := c.dial(name)
				wg.Go(func() {
					for range 100 {
						other.do("GET k")
						time.Sleep(time.Millisecond)
					}
				})
			}
			c.dial("n01").says(strings.Repeat("SETNX k v -> :1\nDEL k -> :1\n", 20))
			wg.Wait()
		})
	}
}
