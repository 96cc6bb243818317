//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/fleet"
)

func TestRedisSharesLocks(t *testing.T) {
	check(t, func(t testing.TB) {
		d := startDoors(t, fleet.Direct, shortTTL)
		a := d.dial("n1")
		a.says("SET k v NX", "+OK")
		d.lock("n1", "k", "--try", "--", "true").want(75)
		d.lock("n2", "k", "--try", "--", "true").want(75)
		d.dmutex("n3", "unlock", "--force", "--yes", "k").want(0)
		d.lock("n2", "k", "--wait", "10s", "--", "true").want(0)
		waitFor(t, "a free key", func() bool { return a.do("SET", "k", "w", "NX") == "+OK" })
		d.lineUp("job", "n2")
		a.says("SET job v NX", "$-1")
		d.dial("n2").says("SET job v NX", "$-1")
		d.kill("n2", "n3")
		for i := range 5 {
			a.says(fmt.Sprintf("SET free%d v NX PX 500", i), "-CLUSTERDOWN")
			time.Sleep(shortTTL / 4)
		}
		a.says("SET job v NX", "-CLUSTERDOWN")
	})
}

func TestRedisSameValue(t *testing.T) {
	check(t, func(t testing.TB) {
		d := startDoors(t, fleet.Direct, shortTTL).orRedis()
		d.dial("n1").says("SET k 1 NX EX 60", "+OK")
		d.dial("n2").says("SET k 1 NX EX 60", "$-1")
	})
}

func TestRedisSecrets(t *testing.T) {
	check(t, func(t testing.TB) {
		dir, web := t.TempDir(), httptest.NewTLSServer(nil) // for its certificate
		web.Close()
		write := func(name string, text []byte) string {
			if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
				t.Fatal(err)
			}
			return filepath.Join(dir, name)
		}
		private, _ := x509.MarshalPKCS8PrivateKey(web.TLS.Certificates[0].PrivateKey)
		cert := write("cert", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw}))
		key := write("key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
		d := startDoors(t, fleet.Direct, shortTTL, "--redis-tls-cert", cert, "--redis-tls-key", key, "--redis-password-file", write("password", []byte("old\n"))).
			orRedis("--port", "0", "--tls-port", doorPort, "--tls-cert-file", cert, "--tls-key-file", key, "--tls-auth-clients", "no", "--requirepass", "old")
		trust := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "example.com"}
		trust.RootCAs.AddCert(web.Certificate())
		dial := func() redisConn { return redisConn{tls.Client(d.dial("n1"), trust), t} }
		d.dial("n1").says("AUTH old", "no reply")
		a := dial()
		a.says("SET k v NX", "-NOAUTH")
		a.says("HELLO 3", "-NOAUTH")
		a.says("AUTH wrong", "-WRONGPASS")
		a.says("HELLO 3 AUTH default wrong", "-WRONGPASS")
		a.says("AUTH old", "+OK")
		dial().says("HELLO 3 AUTH default old", "%7")
		if *realRedis {
			a.says("CONFIG SET requirepass new", "+OK")
		}
		for _, password := range []string{"new", ""} { // an empty file must not open the door
			write("password", []byte(password))
			signal(t, syscall.SIGHUP, d.pid("n1"))
			time.Sleep(200 * time.Millisecond)
			waitFor(t, "the new password", func() bool { return dial().do("AUTH", "new") == "+OK" })
			dial().says("AUTH old", "-WRONGPASS")
		}
		a.says("SET k v NX", "+OK")
	})
}

// belief is a time in which a client counted on a key.
type belief struct {
	key      int
	agent    string
	from, to time.Time
}

// Clients believe each OK for its TTL, while their agents are killed, paused, cut off and restarted.
func TestRedisFight(t *testing.T) {
	check(t, func(t testing.TB) {
		d := startDoors(t, fleet.Relays, shortTTL)
		ctx, cancel := context.WithTimeout(t.Context(), *fightFor)
		defer cancel()
		var wg sync.WaitGroup
		each := make([][]belief, 30)
		for i := range each {
			wg.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
					each[i] = append(each[i], d.fight(d.Nodes()[i%3], i%10)...)
				}
			})
		}
		faults := 0
		for ; ctx.Err() == nil; faults++ {
			time.Sleep(shortTTL/2 + rand.N(shortTTL))
			d.hurt(d.Nodes()[rand.N(3)], faults%4, rand.N(5*shortTTL/2))
		}
		wg.Wait()
		all, last, twice := slices.Concat(each...), map[int]belief{}, 0
		slices.SortFunc(all, func(a, b belief) int { return a.from.Compare(b.from) })
		for _, b := range all {
			if before := last[b.key]; b.from.Before(before.to) {
				twice++
				t.Logf("%v: key %d at %s, %v before its end at %s", b.from, b.key, b.agent, before.to.Sub(b.from), before.agent)
			}
			last[b.key] = b
		}
		always(t, twice == 0, "%d overlaps", twice)
		expect(t, len(all) > 10*faults, "%d holds during %d faults", len(all), faults)
		for key := range 10 {
			d.lock("n1", fmt.Sprint(key), "--wait", "10s", "--", "true").want(0) // none has leaked
		}
	})
}

// fight tries a key once, extends it a few times, and releases it or lets it run out.
func (d *doors) fight(agent string, key int) []belief {
	const ifMine = `return redis.call('get', KEYS[1]) == ARGV[1] and redis.call(ARGV[2], KEYS[1], unpack(ARGV, 3)) or 0`
	c, err := d.connect(agent)
	if err != nil {
		return nil
	}
	defer c.Close()
	value, sent, life := rand.Int(), time.Now(), shortTTL/10*cmp.Or(rand.N[time.Duration](2)*9, 1+rand.N[time.Duration](9))
	if c.do("SET", key, value, "NX", "PX", life.Milliseconds()) != "+OK" {
		return nil
	}
	b := belief{key, agent, time.Now(), sent.Add(life)}
	for range rand.N(6) {
		time.Sleep(rand.N(life / 2))
		if sent = time.Now(); c.do("EVAL", ifMine, 1, key, value, "pexpire", life.Milliseconds()) == ":1" {
			b.to = sent.Add(life)
		}
	}
	if now := time.Now(); now.Before(b.to) && rand.N(2) == 0 {
		b.to = now
		c.do("EVAL", ifMine, 1, key, value, "del")
	}
	if b.to.Before(b.from) { // the OK came too late
		return nil
	}
	return []belief{b}
}

func (d *doors) hurt(name string, how int, lasts time.Duration) {
	switch how {
	case 0:
		d.Faults().Isolate(name)
		time.Sleep(lasts)
		d.Faults().Heal()
	case 1:
		d.must(d.Stop(name))
		time.Sleep(lasts)
		d.must(d.Continue(name))
	case 2:
		d.kill(name)
		time.Sleep(lasts / 4)
		d.launch(name)
	case 3:
		d.must(d.Shutdown(d.t.Context(), name))
		time.Sleep(lasts / 4)
		d.launch(name)
	}
}

// A door full of keys that end one by one leaves the agent time for its other locks. It runs alone, for its figures.
func TestRedisManyKeys(t *testing.T) {
	const life = 20 * time.Second
	d := startDoors(t, fleet.Direct, ttl)
	job, began := d.lineUp("job", "n1").programs[0], time.Now()
	var wg sync.WaitGroup
	for range 20 {
		c := d.dial("n1")
		wg.Go(func() {
			reply := "+OK"
			for reply == "+OK" && time.Since(began) < life {
				reply = c.do("SET", rand.Int(), "v", "NX", "PXAT", began.Add(life+rand.N(life)).UnixMilli())
			}
			if !strings.HasPrefix(reply, "-OOM") {
				t.Errorf("FAIL the last reply is %s, want OOM", reply)
			}
		})
	}
	wg.Wait()
	c := d.dial("n1")
	t.Logf("     %d keys after %.1f s", c.count(), time.Since(began).Seconds())
	within(t, "processor time a second while they are held", d.busy(ttl)[0], time.Second/4)
	d.kill("n3")
	d.launch("n3")
	time.Sleep(time.Until(began.Add(life)))
	t.Logf("     %d keys after another member has crashed and come back", c.count())
	busy := d.busy(life)[0]
	expect(t, busy < 400*time.Millisecond, "%v of processor time a second while they end", busy)
	expect(t, c.count() == 0, "all have ended; peak memory %d MB, of another member %d MB", d.peakMB("n1"), d.peakMB("n2"))
	job.holds(began)
}
