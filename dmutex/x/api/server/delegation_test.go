package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// delegate stands for the processes that have the value secret of a lease of x.
type delegate struct {
	*cluster

	lease      *reply
	delegation client.Delegation
}

// delegate acquires x with further fields, for longer than any test lasts.
func (c *cluster) delegate(fields string) delegate {
	c.t.Helper()
	lease := c.want("200", "x/acquire", `{"ttl_ms":600000`+fields+"}")
	c.want("200", "x/renew", lease.body())
	return delegate{c, lease, client.Delegation{
		Lock: "x", Agent: "http://" + access.DefaultPort, Secret: lease.ValueSecret, TTLMS: testTTL.Milliseconds(),
	}}
}

func (d delegate) read() (status.Value, error) {
	return d.delegation.Value(d.t.Context(), client.Config{Dial: d.dial})
}

func (d delegate) write(w client.Write) (status.Value, error) {
	return d.delegation.SetValue(d.t.Context(), client.Config{Dial: d.dial}, w)
}

func (d delegate) set(data string) (status.Value, error) {
	return d.write(client.Write{Data: []byte(data)})
}

// put sends one write of the value "a", and returns the sequence number in the response.
func (d delegate) put(want status.Code, sequence uint64) uint64 {
	d.t.Helper()
	_, text := d.send("", "PUT "+locksPath+"x/value", `{"data":"YQ=="}`,
		wire.ValueSecretHeader, d.lease.ValueSecret, wire.SequenceHeader, strconv.FormatUint(sequence, 10))
	var got status.Error
	if err := json.Unmarshal([]byte(text), &got); err != nil || got.Code != want {
		d.t.Errorf("a write with the number %d: got %s, want the code %q", sequence, text, want)
	}
	return got.Sequence
}

// restartAgent restarts the agent, and renews the lease as its holder would.
func (d delegate) restartAgent() {
	d.restart()
	d.want("200", "x/renew", d.lease.body())
}

func (d delegate) release() { d.want("200", "x/release", d.lease.body()) }

func TestAbandonedWriteNeverFollowsACallOfAnotherProcess(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(_ *testing.T, c *cluster) {
		d := c.delegate("")
		defer d.release()
		for _, later := range []func() (status.Value, error){d.read, func() (status.Value, error) { return d.set("b") }} {
			for restartAt := range 4 {
				maybeRestart := func(step int) {
					if step == restartAt {
						d.restartAgent()
					}
				}
				c.wantValue("b", nil)(d.set("b"))
				abandoned := d.put(status.CodeSequenceNeeded, 0)
				maybeRestart(1)
				c.wantValue("b", nil)(later())
				maybeRestart(2)
				d.put(status.CodeSequenceNeeded, abandoned)
				maybeRestart(3)
				d.put(status.CodeOutOfOrder, abandoned)
				c.wantValue("b", nil)(d.read())
			}
		}
	})
}

func TestDelegatedWriteTakesEffectOnce(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(_ *testing.T, c *cluster) {
		d := c.delegate("")
		defer d.release()
		for _, between := range []func(){func() {}, func() { synctest.Sleep(testTTL) }, d.restartAgent} {
			c.wantValue("b", nil)(d.set("b"))
			sequence := d.put(status.CodeSequenceNeeded, 0)
			between()
			d.put("", sequence)
			between()
			for _, refused := range []uint64{sequence, sequence + 1, math.MaxUint64} {
				d.put(status.CodeOutOfOrder, refused)
			}
			c.wantValue("a", nil)(d.read())
		}
	})
}

// The next agent would not know a number that is issued after the leases have been saved.
func TestRestartingAgentIssuesNoNumber(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(_ *testing.T, c *cluster) {
		d := c.delegate("")
		defer d.release()
		c.delays.Store("Suspend", time.Second/10)
		restarted := inBackground(func() bool { d.restartAgent(); return true })
		d.put(status.CodeClosed, 0)
		c.wantValue("b", nil)(d.set("b"))
		<-restarted
	})
}

func TestRestartWaitsForARunningWrite(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(_ *testing.T, c *cluster) {
		d := c.delegate("")
		defer d.release()
		c.delays.Store("Update", testTTL/5)
		written := inBackground(func() bool { c.wantValue("b", nil)(d.set("b")); return true })
		synctest.Sleep(testTTL / 10)
		d.restartAgent()
		<-written
	})
}

func TestHolderCannotUseTheValueBesideADelegate(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(_ *testing.T, c *cluster) {
		d := c.delegate("")
		defer d.release()
		c.wantStorage("200 ", storageWrites()[0], d.lease.Secret, 1)
		c.wantValue("b", nil)(d.set("b"))
		d.restartAgent()
		for i, call := range storageCalls() {
			c.wantStorage(map[bool]string{true: wire.ValueSecretHeader, false: "200 "}[call.name == "value"], call, d.lease.Secret, 2+i)
		}
		c.wantValue("b", nil)(d.read())
	})
}

// The processes need more connections and more time than the agent allows for one call. Meanwhile
// the agent restarts, and the holder makes its own calls.
func TestConcurrentProcessesDoNotFail(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		const writers, updateTime = 100, 100 * time.Millisecond
		d := c.delegate("")
		defer d.release()
		c.server.cfg.MaxConns = func() int { return 60 }
		c.delays.Store("Update", updateTime)
		var processes sync.WaitGroup
		for i := range writers {
			processes.Go(func() {
				c.wantValue(strconv.Itoa(i), nil)(d.set(strconv.Itoa(i)))
				if _, err := d.read(); err != nil {
					t.Errorf("a read: %v", err)
				}
			})
		}
		for sequence := 1; sequence < 12; sequence++ {
			synctest.Sleep(time.Second + updateTime/3)
			began := time.Now()
			c.wantStorage("200 ", storageCall{"POST", "forget", ""}, d.lease.Secret, sequence)
			if took := time.Since(began); took > 3*updateTime {
				t.Errorf("a call of the holder took %v", took)
			}
			if sequence%4 == 0 {
				d.restartAgent()
			}
		}
		processes.Wait()
	})
}

func TestValueSecretPermitsOnlyTheValueOfItsLease(t *testing.T) {
	inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
		d := c.delegate("")
		other := c.want("200", "y/acquire", "{}")
		secret := d.lease.ValueSecret
		header := []string{wire.ValueSecretHeader, secret, wire.SecretHeader, secret, wire.SequenceHeader, "1"}
		c.server.SetTokens(testToken)
		for request, permitted := range permissions() {
			if !strings.HasSuffix(permitted, "Y") && !strings.HasSuffix(request, "/value") {
				if code, text := c.send("", strings.ReplaceAll(request, "{name}", "x"), "", header...); code != http.StatusUnauthorized {
					t.Errorf("%s: got %d %s, want 401", request, code, text)
				}
			}
		}
		c.wantValue("b", nil)(d.set("b"))
		c.wantValue("b", nil)(d.read())
		stem, suffix, _ := strings.Cut(secret, secretSeparator)
		for _, wrong := range [][2]string{
			{"y", secret},
			{"x", other.ValueSecret},
			{"x", ""},
			{"x", stem},
			{"x", d.lease.Secret},
			{"x", ticketOf("x", d.lease.Secret) + secretSeparator + suffix},
		} {
			if code, text := c.send("", "GET "+locksPath+wrong[0]+"/value", "", wire.ValueSecretHeader, wrong[1]); code != http.StatusConflict {
				t.Errorf("%q: got %d %s, want 409", wrong, code, text)
			}
		}

		c.server.SetTokens()
		for _, call := range []string{"x/renew", "x/watch", "x/release"} {
			c.want("409 not_held unknown", call, fmt.Sprintf(`{"secret":%q}`, secret))
		}
		c.want("409 not_held unknown", "x/release", fmt.Sprintf(`{"secret":%q}`, stem))
		for _, call := range storageCalls() {
			c.wantStorage(`"reason":"unknown"`, call, secret, 1)
		}
		d.release()
	})
}

func TestValueSecretEndsWithItsLease(t *testing.T) {
	for name, end := range map[string]func(delegate){
		"released":    delegate.release,
		"forced":      func(d delegate) { _, _ = d.client.ForceUnlock(d.t.Context(), "x", d.lease.ID, "ann") },
		"partitioned": func(d delegate) { d.nodes.Links().Isolate("n01"); synctest.Sleep(2 * testTTL) },
		"forgotten":   func(d delegate) { d.release(); d.restart() },
		"replaced by a second lease of the request": func(d delegate) {
			d.release()
			d.restart()
			d.want("200", "x/acquire", "{"+ownSecret+"}")
		},
	} {
		for _, kind := range testsize.First(1, []string{"", `,"shared":true`, `,"limit":2`}) {
			inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
				c.wantValue("b", nil)(c.client.SetValue(t.Context(), "x", client.Write{Data: []byte("b")}, 0))
				d := c.delegate("," + ownSecret + kind)
				c.wantValue("b", nil)(d.read())
				if _, err := d.set("b"); (kind != "") != (status.CodeOf(err) == status.CodeBadRequest) {
					t.Errorf("a write under %q: %v", kind, err)
				}
				end(d)
				_, readErr := d.read()
				if _, err := d.set("c"); !errors.Is(err, status.CodeLost) || !errors.Is(readErr, status.CodeLost) {
					t.Errorf("%s%s: got %v and %v, want a loss", name, kind, readErr, err)
				}
			})
		}
	}
}

func TestValueSecretIsNeitherSavedNorLogged(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		d := c.delegate("")
		for range 2 * maxUnused {
			d.put(status.CodeSequenceNeeded, 0)
		}
		c.stop()
		var written strings.Builder
		_ = filepath.WalkDir(c.stateDir, func(path string, _ fs.DirEntry, _ error) error {
			text, _ := os.ReadFile(path) // A directory has no text.
			written.Write(text)
			return nil
		})
		for _, entry := range c.log.AllEntries() {
			fmt.Fprint(&written, entry.Message, entry.Data)
		}
		stem, _, _ := strings.Cut(d.lease.ValueSecret, secretSeparator)
		if text := written.String(); strings.Contains(text, stem) || !strings.Contains(text, ticketOf("x", d.lease.Secret)) {
			t.Error("the agent has written the value secret, or has not written the ticket")
		}
		c.start()
		c.wantValue("b", nil)(d.set("b"))
		d.release()
	})
}

func TestAbandonedNumbersFitIntoTheNote(t *testing.T) {
	saved := terms{Delegated: issuer{Latest: math.MaxInt64}}
	for range 1000 {
		_ = saved.Delegated.admit(0, writes)
	}
	if note, _ := json.Marshal(saved); len(note) > proxy.MaxNoteBytes/2 {
		t.Errorf("the note has %d bytes", len(note))
	}
}

func TestDelegateGivesUpOnAnAgentThatStaysDown(t *testing.T) {
	inCluster(t, clusterOptions{members: 3, state: onDisk}, func(t *testing.T, c *cluster) {
		d := c.delegate("")
		c.stop()
		defer c.start()
		began := time.Now()
		if _, err := d.set("b"); !errors.As(err, new(*client.UnreachableError)) || time.Since(began).Round(time.Second) != testTTL {
			t.Errorf("got %v after %v, want no agent after the lease TTL", err, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		c.wantValue("", context.DeadlineExceeded)(d.delegation.Value(ctx, client.Config{Dial: c.dial}))
	})
}
