//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/node/lab/srcedit"
	"github.com/treequorum/dmutex/node/lab/testseed"
)

// outages cuts the power of a whole cluster again and again.
type outages struct {
	*volumes

	choice  *rand.Rand
	running []string
	token   uint64 // The latest fencing token.
	purges  int    // The number of boots during which a member forgot names.
}

// run boots the machines, lets them work for some time, and cuts the power. The error describes a
// broken promise.
func (o *outages) run() error {
	if err := o.boot(); err != nil {
		return err
	}
	if o.choice.IntN(6) == 0 { // The members are rewriting their logs, catching up or joining.
		time.Sleep(o.upTo(shortTTL * 3 / 2))
		return o.cutPower(o.choice.IntN(20))
	}
	ctx, cancel := context.WithTimeout(o.cluster.t.Context(), patience)
	defer cancel()
	if err := cmp.Or(o.cluster.AwaitReady(ctx, o.running...), retry(ctx, o.checkToken)); err != nil {
		return err
	}
	if o.choice.IntN(6) == 0 {
		return cmp.Or(o.useUpTokens(ctx), o.cutPower(0))
	}
	if err := retry(ctx, func(ctx context.Context) error { return o.verify(ctx, o.cluster.Client(o.running[0])) }); err != nil {
		return err
	}
	var writers sync.WaitGroup
	defer writers.Wait()
	defer cancel()
	for i := range 4 {
		agent, names := o.cluster.Client(o.running[i%len(o.running)]), fmt.Sprint(i, "/", o.choice.Uint32(), "/")
		writers.Go(func() { o.work(ctx, agent, fmt.Sprint("counter", i), names) })
	}
	o.watchPurges(o.upTo(5 * shortTTL))
	return o.cutPower(o.choice.IntN(40))
}

func (o *outages) upTo(d time.Duration) time.Duration {
	return time.Duration(o.choice.Int64N(int64(d)))
}

// retry repeats a check that cannot reach its verdict, as may happen on a busy machine.
func retry(ctx context.Context, check func(context.Context) error) error {
	for {
		err := check(ctx)
		if err == nil || errors.Is(err, errLostWrite) || ctx.Err() != nil {
			return err
		}
		time.Sleep(shortTTL / 10)
	}
}

// boot starts all members, or a bare majority, which must know everything.
func (o *outages) boot() error {
	if err := o.checkCeilings(); err != nil {
		return err
	}
	o.running = append([]string{}, o.cluster.Nodes()...)
	o.choice.Shuffle(len(o.running), func(i, j int) { o.running[i], o.running[j] = o.running[j], o.running[i] })
	if o.acknowledged > 0 && o.choice.IntN(3) == 0 {
		o.running = o.running[:2]
	}
	for _, name := range o.running {
		if err := o.cluster.Start(o.cluster.t.Context(), name); err != nil {
			return err
		}
	}
	return nil
}

// checkCeilings reads the state files, because a token can rise by chance after a lost ceiling.
func (o *outages) checkCeilings() error {
	covering := 0
	for _, name := range o.cluster.Nodes() {
		var file struct{ State struct{ Ceiling uint64 } }
		text, _ := os.ReadFile(filepath.Join(o.cluster.StateDir(name), "state", "state.json"))
		_ = json.Unmarshal(text, &file) // A missing or damaged file covers nothing.
		if file.State.Ceiling >= o.token {
			covering++
		}
	}
	if covering < 2 {
		return fmt.Errorf("%w: only %d members have a ceiling that covers the token %d", errLostWrite, covering, o.token)
	}
	return nil
}

func (o *outages) checkToken(ctx context.Context) error {
	lease, err := o.cluster.Client(o.running[0]).Lock(ctx, "token", client.Options{MaxWait: 5 * shortTTL})
	if err != nil {
		return err
	}
	defer lease.Unlock(o.cluster.t.Context())
	token, err := lease.Token(ctx)
	if err == nil && token <= o.token {
		return fmt.Errorf("%w: the token %d follows %d", errLostWrite, token, o.token)
	}
	o.token = max(o.token, token)
	return err
}

// useUpTokens cuts the power at the next write, and takes the tokens that the members have
// reserved. Without values, no sync of another file makes the last ceiling durable by accident.
func (o *outages) useUpTokens(ctx context.Context) error {
	for range tokenReserve {
		if err := retry(ctx, o.checkToken); err != nil {
			return err
		}
	}
	o.cutAfter(0)
	ctx, cancel := context.WithTimeout(ctx, shortTTL/2)
	defer cancel()
	for ctx.Err() == nil {
		if err := o.checkToken(ctx); errors.Is(err, errLostWrite) {
			return err
		}
	}
	return nil
}

// work rewrites one value, and writes and deletes names with a prefix, until a write fails.
func (o *outages) work(ctx context.Context, agent *client.Client, counter, prefix string) {
	for i := 0; ; i++ {
		name := fmt.Sprint(prefix, i)
		data := name + strings.Repeat(".", i*37%1000)
		for _, write := range [][2]string{{counter, data}, {name, data}, {name, ""}} {
			if o.write(ctx, agent, write[0], write[1]) != nil {
				return
			}
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// watchPurges waits for d, and notes whether a member forgets names meanwhile.
func (o *outages) watchPurges(d time.Duration) {
	most, purged := 0, false
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if stored, err := o.cluster.Metric(o.cluster.t.Context(), o.running[0], isStoredNames); err == nil {
			purged = purged || stored < most
			most = max(most, stored)
		}
	}
	if purged {
		o.purges++
	}
}

// cutPower lets some further requests reach the drives, cuts the power, and mounts the drives
// again.
func (o *outages) cutPower(requests int) error {
	o.cutAfter(requests)
	for end := time.Now().Add(shortTTL); requests > 0 && !o.isCut() && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
	o.do(o.cut)
	var errs []error
	for _, name := range o.running {
		agent, err := o.cluster.Agent(name)
		if err == nil && strings.Contains(agent.Stderr(), "is a copy") {
			err = fmt.Errorf("%s has mistaken its directory for a copy", name)
		}
		errs = append(errs, err)
	}
	o.unmount()
	o.powerOn()
	o.sh(mountScript, o.cluster.Nodes()...)
	return errors.Join(errs...)
}

// cutRepeatedly returns the first broken promise within a number of power cuts.
func cutRepeatedly(t *testing.T, fileSystem string, cuts int, edits ...srcedit.Edit) (*outages, error) {
	seed := cmp.Or(*firstSeed, testseed.New(t))
	t.Logf("     replay: .ci/acceptance -run '^%s$' -seed %d", t.Name(), seed)
	program := buildWith(t, append(edits, shortcuts()...)...)
	v := mountVolumes(newRack(t, seed, fleet.Names(3)), newVolumeCluster(t, program), fileSystem)
	o := &outages{volumes: v, choice: rand.New(rand.NewPCG(seed, 0))}
	o.cluster.Init(o.cluster.Nodes()[0])
	for cut := range cuts {
		if err := o.run(); err != nil {
			return o, fmt.Errorf("after %d power cuts: %w", cut, err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := o.boot(); err != nil {
		return o, err
	}
	return o, retry(ctx, func(ctx context.Context) error { return o.verify(ctx, o.cluster.Client(o.running[0])) })
}

// Acknowledged writes, deletions and tokens survive when all members lose power at the same
// instant.
func TestPowerCuts(t *testing.T) {
	t.Parallel()
	for _, fileSystem := range []string{"ext4", "xfs", "btrfs"} {
		t.Run(fileSystem, func(t *testing.T) {
			t.Parallel()
			o, err := cutRepeatedly(t, fileSystem, *powerCuts)
			expect(t, err == nil, "%d acknowledged writes and deletions in %d power cuts: %v", o.acknowledged, *powerCuts, err)
			expect(t, o.purges > 0 || *powerCuts < 50, "members forgot names during %d boots", o.purges)
		})
	}
}

// The power cuts must expose a program that lacks a sync, or they would prove nothing.
func TestPowerCutsExposeAMissingSync(t *testing.T) {
	t.Parallel()
	for name, bug := range missingSyncs() {
		t.Run(name, func(t *testing.T) {
			_, err := cutRepeatedly(t, "ext4", 100, bug)
			exposed := errors.Is(err, errLostWrite) || strings.Contains(fmt.Sprint(err), "it is damaged")
			expect(t, exposed, "the bug is exposed: %v", err)
		})
	}
}
