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
func (op *operator) watchStart() {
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
					op.expect(name, map[string]string{fmt.Sprint(source, " after ", time.Since(began)): text}, "", silence+"|are up.*no quorum")
				}
				seen[source+text] = true
				mu.Unlock()
			}
		})
	}
	for name := range op.agents {
		n := op.node(name)
		repeat(name, "Ready", 5*time.Millisecond, func() string { return fmt.Sprint(n.Ready()) })
		repeat(name, "TryLock", 50*time.Millisecond, func() string {
			return op.limited(func(ctx context.Context) error {
				lease, err := n.Mutex(name).TryLock(ctx)
				if err != nil {
					return err
				}
				return lease.Unlock()
			})
		})
		for _, line := range []string{"status", "locks", "lock x --try", "value x"} {
			repeat(name, line, 300*time.Millisecond, func() string { return op.command(name, line) })
		}
	}
	readers.Wait()
	for name := range op.agents {
		if err := op.node(name).Ready(); err != nil {
			op.t.Errorf("%s is not ready after %v: %v", name, startTime, err)
		}
	}
}

func TestStartClaimsNoSilence(t *testing.T) {
	testsize.SkipUnlessFull(t)
	all := append(members(), edge)
	restart := func(sig os.Signal, names ...string) func(*operator) {
		return func(op *operator) {
			op.start(all...)
			time.Sleep(3 * startupWait)
			for _, name := range names {
				op.stop(name, sig)
			}
			op.start(names...)
		}
	}
	distant := func(start func(*operator)) func(*operator) {
		return func(op *operator) {
			op.Net.SetAll(func(string, string) lab.Link { return lab.Link{Delay: 60 * time.Millisecond} })
			start(op)
		}
	}
	for name, start := range map[string]func(*operator){
		"new cluster":     func(op *operator) { op.start(all...) },
		"distant members": distant(func(op *operator) { op.start(all...) }),
		"distant members, read later": distant(func(op *operator) {
			op.start(all...)
			time.Sleep(startupWait - 1350*time.Millisecond) // The first inspections end just after the founding.
		}),
		"distant crash":         distant(restart(os.Kill, all...)),
		"distant clean restart": distant(restart(os.Interrupt, all...)),
		"one after another": func(op *operator) {
			for _, name := range members() {
				time.Sleep(time.Second)
				op.start(name)
			}
			time.Sleep(20 * delay) // Until the last member has connected, it is indeed silent.
		},
		"clean restart": restart(os.Interrupt, all...),
		"crash":         restart(os.Kill, all...),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(op *operator) {
				start(op)
				op.watchStart()
				for name, p := range op.agents {
					op.expect(name, map[string]string{"log": p.log()}, "", silence+"|no quorum")
				}
			})
		})
	}
}
