package diagnosis

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
)

const (
	// awaitsInit matches the advice for members that all lack a cluster.
	awaitsInit = `the cluster waits for \\?"dmutex init\\?".* existed before, restore a backup or use \\?"dmutex recover`
	// alarming matches what a new user must not see during a normal first start.
	alarming = silence + `|level=(warning|error)|no quorum|not ready|still joining|cannot|fail|recover`

	founded       = `founded the cluster [0-9a-f]{16}; its voters are h1, h2, h3$`
	exists        = `the cluster [0-9a-f]{16} already exists; its voters are h1, h2, h3$`
	statusFailure = 69
)

// expectInit runs "dmutex init" with flags, and checks its exit status and its output.
func (c *cluster) expectInit(name, flags string, wantStatus int, want, wrong string) string {
	c.t.Helper()
	status, output := c.run(name, "init "+flags)
	if status != wantStatus {
		c.t.Errorf("init %s on %s exits with %d, want %d: %s", flags, name, status, wantStatus, output)
	}
	c.expect(name, map[string]string{"init " + flags: output}, want, wrong)
	return output
}

// expectNoCluster lets a startup wait pass, and checks that no member knows a cluster.
func (c *cluster) expectNoCluster() {
	c.t.Helper()
	time.Sleep(2 * startupWait)
	for _, name := range members() {
		if m := c.node(name).Status().Membership; m.Configuration > 0 {
			c.t.Errorf("%s knows the cluster %+v", name, m)
		}
	}
}

// found starts the members and the client, and founds their cluster.
func (c *cluster) found() {
	c.launch(append(members(), edge)...)
	c.expectInit("h1", "", 0, founded, alarming)
	time.Sleep(startupWait)
}

// wipe kills members, and starts them again with empty state directories.
func (c *cluster) wipe(names ...string) {
	for _, name := range names {
		c.stop(name, os.Kill)
		c.net.Machine(name).Wipe()
	}
	c.launch(names...)
}

// allOutputs returns the outputs of all commands and calls on a node, its probe and its log.
func (c *cluster) allOutputs(name string) map[string]string {
	outputs := c.statusOutputs(name)
	maps.Copy(outputs, c.failures(name))
	outputs["/readyz"] = c.get(name, "/readyz")
	outputs["log"] = c.agents[name].log()
	return outputs
}

// get returns the body of a response of an agent.
func (c *cluster) get(name, path string) string {
	p := c.net.Machine(name).Start()
	defer p.Kill()
	prober := http.Client{Transport: &http.Transport{DialContext: p.Dial, DisableKeepAlives: true}}
	request, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, "http://"+c.net.Machine(name).Addr(apiPort)+path, nil)
	c.must(err)
	request.Header.Set("Authorization", "Bearer "+apiToken) // Without a token, a probe gets no reason.
	response, err := prober.Do(request)
	c.must(err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	c.must(err)
	return string(body)
}

func TestEveryOutputSaysThatTheClusterWaitsForInit(t *testing.T) {
	for name, prepare := range map[string]func(*cluster){
		"first start": func(c *cluster) { c.launch(append(members(), edge)...) },
		"all members are wiped": func(c *cluster) {
			c.found()
			c.wipe(append(members(), edge)...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(c *cluster) {
				prepare(c)
				for range 2 { // The first round begins within the startup wait.
					time.Sleep(time.Second)
					for _, node := range []string{"h1", edge} {
						outputs := c.allOutputs(node)
						c.expect(node, outputs, awaitsInit, silence+"|level=warning")
						c.expect(node, map[string]string{"the wait": outputs["lock b --wait 6s"]}, "^dmutex: waiting for b: "+awaitsInit, silence)
					}
					c.expectNoCluster()
				}
				c.expectInit("h2", "--before 1999-12-31", statusFailure, "date of --before has passed.*restore a backup", "gave up")
				c.expectNoCluster()
				alerting := map[string]string{"metrics": c.get("h1", "/metrics")} // DmutexNoQuorum fires on this value.
				c.expect("h1", alerting, `(?m)^dmutex_quorum_up\S* 0$`, `(?m)^dmutex_quorum_up\S* 1`)
				time.Sleep(5 * time.Minute)
				c.expect("h1", map[string]string{"log": c.agents["h1"].log()}, "level=warning.*"+awaitsInit, silence)
			})
		})
	}
}

// Each call is the first one in a new cluster, and begins early in the startup wait.
func TestFirstCallSaysThatTheClusterWaitsForInit(t *testing.T) {
	simulate(t, func(c *cluster) {
		all := append(members(), edge)
		c.launch(all...)
		for _, node := range []string{"h1", edge} {
			for _, call := range c.calls(node) {
				c.wipe(all...)
				time.Sleep(time.Second)
				c.expect(node, map[string]string{call.source: call.output()}, awaitsInit, silence)
			}
		}
	})
}

func TestFirstStartAlarmsNobody(t *testing.T) {
	for name, start := range map[string]func(*cluster){
		"at once": func(c *cluster) { c.launch(members()...) },
		"by hand": func(c *cluster) {
			for _, name := range members() {
				c.launch(name)
				time.Sleep(30 * time.Second)
			}
		},
		"a round trip of 300 ms and slow disks": func(c *cluster) {
			c.net.SetAll(func(string, string) lab.Link { return lab.Link{Delay: 150 * time.Millisecond} })
			c.launch(members()...)
			for _, name := range members() {
				c.net.Machine(name).SetDisk(lab.Disk{Latency: 500 * time.Millisecond})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(c *cluster) {
				start(c)
				c.expectInit("h1", "", 0, founded, alarming+"|waits for dmutex:")
				c.expect("h1", map[string]string{"lock": c.command("h1", "lock x --try")}, "", "quorum")
				time.Sleep(6 * time.Minute)
				for name, p := range c.agents {
					c.expect(name, map[string]string{"log": p.log()}, "", "level=(warning|error)")
				}
			})
		})
	}
}

func TestConcurrentInitsFoundOneCluster(t *testing.T) {
	simulate(t, func(c *cluster) {
		all := append(members(), edge)
		c.launch(all...)
		ids := make([]string, len(all))
		var commands sync.WaitGroup
		for i, name := range all {
			commands.Go(func() {
				ids[i] = regexp.MustCompile(`[0-9a-f]{16}`).FindString(c.expectInit(name, "", 0, founded+"|"+exists, "level="))
			})
		}
		commands.Wait()
		if strings.Repeat(ids[0], len(all)) != strings.Join(ids, "") {
			t.Errorf("got the clusters %q, want one", ids)
		}
	})
}

func TestInitIsSafeToRepeat(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found()
		repeat := func(names ...string) {
			for _, name := range names {
				c.expectInit(name, "--before 1999-12-31", 0, exists, "founded|recover")
				c.expectInit(name, "--wait 0", 0, "^"+exists, "founded")
			}
		}
		repeat("h1", edge)
		for _, flags := range []string{"", "--before 1999-12-31"} {
			c.wipe("h2")
			c.expectInit("h2", flags, 0, exists, "founded|recover|dmutex init")
			c.expect("h2", map[string]string{"log": c.agents["h2"].log()}, "", "dmutex init")
		}
		c.stop("h3", os.Kill)
		time.Sleep(3 * startupWait)
		repeat("h1", "h2", edge)
	})
}

func TestMembersWithoutTheirMajorityAreNotToldToRunInit(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found()
		c.stop("h3", os.Kill)
		c.wipe("h1", "h2")
		c.expectInit("h1", "--wait 30s", statusFailure, "gave up after 30s: the first start waits for h3, which does not answer on TCP port 7970$", "founded")
		c.expectInit("h1", "--wait 30s --before 1999-12-31", statusFailure, "gave up after 30s: .* finds no existing cluster", "founded")
		c.expect("h1", c.statusOutputs("h1"), "needs h3 to find its cluster", "the cluster waits|run it on")

		c.launch("h3")
		time.Sleep(2 * startupWait)
		for _, name := range members() {
			c.expectInit(name, "--wait 3s", statusFailure, `h1, h2 have lost their state directories.*"dmutex recover"`, "founded|joins again")
			outputs := c.allOutputs(name)
			delete(outputs, "log") // It has the lines from before the return of h3.
			c.expect(name, outputs, "", "dmutex init")
			if name != "h3" { // The calls on h3, the surviving member, refer to its status instead.
				c.expect(name, outputs, "dmutex recover", "comes? back")
			}
		}
	})
}

// In each case the command ends before h3 is ready. Nothing may be founded afterward.
func TestInitLeavesNoPermissionBehind(t *testing.T) {
	for name, run := range map[string]func(*cluster){
		"it gives up": func(c *cluster) {
			c.expectInit("h1", "--wait 30s", statusFailure, "waits for h3, which does not answer on TCP port 7970$", "founded")
			c.launch("h3")
		},
		"the date passes within a call": func(c *cluster) {
			c.launch("h3")
			date := time.Now().Add(startupWait - 100*time.Millisecond).In(time.FixedZone("", -5*3600))
			c.expectInit("h1", "--before "+date.Format(time.RFC3339Nano), statusFailure, "date of --before has passed", "founded|gave up")
		},
		"it is killed within a call": func(c *cluster) {
			c.launch("h3")
			time.Sleep(startupWait - time.Second)
			p := c.newProcess("h1")
			time.AfterFunc(time.Second/2, p.Kill)
			c.runIn(p, "h1", "init --wait 0")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(c *cluster) {
				c.launch("h1", "h2")
				run(c)
				c.expectNoCluster()
				c.expectInit("h1", fmt.Sprint("--before ", time.Now().Add(24*time.Hour).UTC().Format(time.DateOnly)), 0, founded, alarming)
			})
		})
	}
}
