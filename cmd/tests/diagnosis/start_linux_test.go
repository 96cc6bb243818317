package diagnosis

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// watchStart reads the outputs of all agents until they are ready. All members run and reach each
// other, so no output may claim that one of them is silent.
func (c *cluster) watchStart() {
	const startTime = startupWait + 1700*time.Millisecond
	var mu sync.Mutex
	seen := make(map[string]bool)
	var readers sync.WaitGroup
	repeat := func(name, source string, pause time.Duration, read func() string) {
		readers.Go(func() {
			for began := time.Now(); time.Since(began) < startTime; time.Sleep(pause) {
				text := read()
				mu.Lock()
				if !seen[source+text] {
					c.expect(name, map[string]string{fmt.Sprint(source, " after ", time.Since(began)): text}, "", silence+"|are up.*no quorum")
				}
				seen[source+text] = true
				mu.Unlock()
			}
		})
	}
	for name := range c.agents {
		n := c.node(name)
		repeat(name, "Ready", 5*time.Millisecond, func() string { return fmt.Sprint(n.Ready()) })
		repeat(name, "TryLock", 50*time.Millisecond, func() string {
			return c.limited(func(ctx context.Context) error {
				lease, err := n.Mutex(name).TryLock(ctx)
				if err != nil {
					return err
				}
				return lease.Unlock()
			})
		})
		for _, line := range []string{"status", "locks", "lock x --try", "value x"} {
			repeat(name, line, 300*time.Millisecond, func() string { return c.command(name, line) })
		}
	}
	readers.Wait()
	for name := range c.agents {
		if err := c.node(name).Ready(); err != nil {
			c.t.Errorf("%s is not ready after %v: %v", name, startTime, err)
		}
	}
}

func TestStartClaimsNoSilence(t *testing.T) {
	testsize.SkipUnlessFull(t)
	all := append(members(), edge)
	restart := func(sig os.Signal, names ...string) func(*cluster) {
		return func(c *cluster) {
			c.start(all...)
			time.Sleep(3 * startupWait)
			for _, name := range names {
				c.stop(name, sig)
			}
			c.start(names...)
		}
	}
	distant := func(start func(*cluster)) func(*cluster) {
		return func(c *cluster) {
			c.net.SetAll(func(string, string) lab.Link { return lab.Link{Delay: 60 * time.Millisecond} })
			start(c)
		}
	}
	for name, start := range map[string]func(*cluster){
		"new cluster":     func(c *cluster) { c.start(all...) },
		"distant members": distant(func(c *cluster) { c.start(all...) }),
		"distant members, read later": distant(func(c *cluster) {
			c.start(all...)
			time.Sleep(startupWait - 1350*time.Millisecond) // The first inspections end just after the founding.
		}),
		"distant crash":         distant(restart(os.Kill, all...)),
		"distant clean restart": distant(restart(os.Interrupt, all...)),
		"one after another": func(c *cluster) {
			for _, name := range members() {
				time.Sleep(time.Second)
				c.start(name)
			}
			time.Sleep(20 * delay) // Until the last member has connected, it is indeed silent.
		},
		"clean restart": restart(os.Interrupt, all...),
		"crash":         restart(os.Kill, all...),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(c *cluster) {
				start(c)
				c.watchStart()
				for name, p := range c.agents {
					c.expect(name, map[string]string{"log": p.log()}, "", silence+"|no quorum")
				}
			})
		})
	}
}
