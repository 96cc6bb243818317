package agent

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/lab"
	"github.com/treequorum/dmutex/dmutex/x/proxy"
)

func TestDevKnowsHowLongNoLeaseWasValid(t *testing.T) {
	const uptime, ran, down = time.Hour, time.Minute, 7 * time.Second
	type run struct {
		first, second proxy.Lease
		cluster       *lab.Cluster
		dir           string
		boot          *time.Time
	}
	for name, test := range map[string]struct {
		beforeCrash func(r run)
		want        time.Duration
	}{
		"unrenewed": {func(run) {}, ran + down},
		"renewed":   {func(r run) { r.first.Deadline() }, down},
		"one held":  {func(r run) { _ = r.first.Unlock() }, down},
		"released":  {func(r run) { _, _ = r.first.Unlock(), r.second.Unlock() }, uptime + ran + down},
		"closed":    {func(r run) { r.first.Deadline(); r.cluster.Kill("n01"); _, _ = r.first.Unlock(), r.second.Unlock() }, down},
		"rebooted":  {func(r run) { *r.boot = time.Now().Add(down / 2) }, down / 2},
		"no record": {func(r run) { _ = os.Truncate(filepath.Join(r.dir, activityFile), 0) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := run{cluster: lab.NewMemory(t, lab.Options{}), dir: t.TempDir()}
				r.boot = new(time.Now().Add(-uptime))
				open := func() (*activity, time.Duration) {
					a, idle, err := openActivity(r.dir, func() time.Duration { return time.Since(*r.boot) })
					if err != nil {
						t.Fatal(err)
					}
					t.Cleanup(a.close)
					return a, idle
				}
				a, _ := open()
				a.Node = proxy.Of(r.cluster.Node("n01"))
				for lock, lease := range map[string]*proxy.Lease{"a": &r.first, "b": &r.second} {
					var err error
					if *lease, err = a.Lock(t.Context(), proxy.Request{Lock: lock}); err != nil {
						t.Fatal(err)
					}
					defer (*lease).Unlock()
				}
				time.Sleep(ran)
				test.beforeCrash(r)
				time.Sleep(down)
				if _, idle := open(); idle.Round(time.Second) != test.want.Round(time.Second) {
					t.Errorf("got %v, want %v", idle, test.want)
				}
			})
		})
	}
}
