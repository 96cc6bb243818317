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

	"github.com/treequorum/dmutex/cmd/internal/lab/simhost"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/node/lab/testsize"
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
func (op *operator) expectInit(name, flags string, wantStatus int, want, wrong string) string {
	op.t.Helper()
	status, output := op.run(name, "init "+flags)
	if status != wantStatus {
		op.t.Errorf("init %s on %s exits with %d, want %d: %s", flags, name, status, wantStatus, output)
	}
	op.expect(name, map[string]string{"init " + flags: output}, want, wrong)
	return output
}

// expectNoCluster lets a startup wait pass, and checks that no member knows a cluster.
func (op *operator) expectNoCluster() {
	op.t.Helper()
	time.Sleep(2 * startupWait)
	for _, name := range members() {
		if m := op.node(name).Status().Membership; m.Configuration > 0 {
			op.t.Errorf("%s knows the cluster %+v", name, m)
		}
	}
}

// found starts the members and the client, and founds their cluster.
func (op *operator) found() {
	op.launch(append(members(), edge)...)
	op.expectInit("h1", "", 0, founded, alarming)
	time.Sleep(startupWait)
}

// wipe kills members, and starts them again with empty state directories.
func (op *operator) wipe(names ...string) {
	for _, name := range names {
		op.stop(name, os.Kill)
		op.Net.Machine(name).Wipe()
	}
	op.launch(names...)
}

// allOutputs returns the outputs of all commands and calls on a node, its probe and its log.
func (op *operator) allOutputs(name string) map[string]string {
	outputs := op.statusOutputs(name)
	maps.Copy(outputs, op.failures(name))
	outputs["/readyz"] = op.get(name, "/readyz")
	outputs["log"] = op.agents[name].log()
	return outputs
}

// get returns the body of a response of an agent.
func (op *operator) get(name, path string) string {
	p := op.Net.Machine(name).Start()
	defer p.Kill()
	prober := http.Client{Transport: &http.Transport{DialContext: p.Dial, DisableKeepAlives: true}}
	request, err := http.NewRequestWithContext(op.t.Context(), http.MethodGet, "http://"+op.Net.Machine(name).Addr(simhost.APIPort)+path, nil)
	op.must(err)
	request.Header.Set("Authorization", "Bearer "+apiToken) // Without a token, a probe gets no reason.
	response, err := prober.Do(request)
	op.must(err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	op.must(err)
	return string(body)
}

func TestEveryOutputSaysThatTheClusterWaitsForInit(t *testing.T) {
	testsize.LeaveToCI(t)
	for name, prepare := range map[string]func(*operator){
		"first start": func(op *operator) { op.launch(append(members(), edge)...) },
		"all members are wiped": func(op *operator) {
			op.found()
			op.wipe(append(members(), edge)...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(op *operator) {
				prepare(op)
				for range 2 { // The first round begins within the startup wait.
					time.Sleep(time.Second)
					for _, node := range []string{"h1", edge} {
						outputs := op.allOutputs(node)
						op.expect(node, outputs, awaitsInit, silence+"|level=warning|ready in")
						op.expect(node, map[string]string{"the wait": outputs["lock b --wait 6s"]}, "^dmutex: waiting for b: "+awaitsInit, silence)
					}
					op.expectNoCluster()
				}
				op.expectInit("h2", "--before 1999-12-31", statusFailure, "date of --before has passed.*restore a backup", "gave up")
				op.expectNoCluster()
				alerting := map[string]string{"metrics": op.get("h1", "/metrics")} // DmutexNoQuorum fires on this value.
				op.expect("h1", alerting, `(?m)^dmutex_quorum_up\S* 0$`, `(?m)^dmutex_quorum_up\S* 1`)
				time.Sleep(5 * time.Minute)
				op.expect("h1", map[string]string{"log": op.agents["h1"].log()}, "level=warning.*"+awaitsInit, silence)
			})
		})
	}
}

// Each call is the first one in a new cluster, and begins early in the startup wait.
func TestFirstCallSaysThatTheClusterWaitsForInit(t *testing.T) {
	testsize.LeaveToCI(t)
	simulate(t, func(op *operator) {
		all := append(members(), edge)
		op.launch(all...)
		for _, node := range []string{"h1", edge} {
			for _, call := range op.calls(node) {
				op.wipe(all...)
				time.Sleep(time.Second)
				op.expect(node, map[string]string{call.source: call.output()}, awaitsInit, silence)
			}
		}
	})
}

func TestFirstStartAlarmsNobody(t *testing.T) {
	testsize.LeaveToCI(t)
	for name, start := range map[string]func(*operator){
		"at once": func(op *operator) { op.launch(members()...) },
		"by hand": func(op *operator) {
			for _, name := range members() {
				op.launch(name)
				time.Sleep(30 * time.Second)
			}
		},
		"a round trip of 300 ms and slow disks": func(op *operator) {
			op.Net.SetAll(func(string, string) lab.Link { return lab.Link{Delay: 150 * time.Millisecond} })
			op.launch(members()...)
			for _, name := range members() {
				op.Net.Machine(name).SetDisk(lab.Disk{Latency: 500 * time.Millisecond})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(op *operator) {
				start(op)
				op.expectInit("h1", "", 0, founded, alarming+"|waits for dmutex:")
				op.expect("h1", map[string]string{"lock": op.command("h1", "lock x --try")}, "", "quorum")
				time.Sleep(6 * time.Minute)
				for name, p := range op.agents {
					op.expect(name, map[string]string{"log": p.log()}, "", "level=(warning|error)")
				}
			})
		})
	}
}

func TestConcurrentInitsFoundOneCluster(t *testing.T) {
	simulate(t, func(op *operator) {
		all := append(members(), edge)
		op.launch(all...)
		ids := make([]string, len(all))
		var commands sync.WaitGroup
		for i, name := range all {
			commands.Go(func() {
				ids[i] = regexp.MustCompile(`[0-9a-f]{16}`).FindString(op.expectInit(name, "", 0, founded+"|"+exists, "level="))
			})
		}
		commands.Wait()
		if strings.Repeat(ids[0], len(all)) != strings.Join(ids, "") {
			t.Errorf("got the clusters %q, want one", ids)
		}
	})
}

func TestInitIsSafeToRepeat(t *testing.T) {
	simulate(t, func(op *operator) {
		op.found()
		repeat := func(names ...string) {
			for _, name := range names {
				op.expectInit(name, "--before 1999-12-31", 0, exists, "founded|recover")
				op.expectInit(name, "--wait 0", 0, "^"+exists, "founded")
			}
		}
		repeat("h1", edge)
		for _, flags := range []string{"", "--before 1999-12-31"} {
			op.wipe("h2")
			op.expectInit("h2", flags, 0, exists, "founded|recover|dmutex init")
			op.expect("h2", map[string]string{"log": op.agents["h2"].log()}, "", "dmutex init")
		}
		op.stop("h3", os.Kill)
		time.Sleep(3 * startupWait)
		repeat("h1", "h2", edge)
	})
}

func TestMembersWithoutTheirMajorityAreNotToldToRunInit(t *testing.T) {
	testsize.LeaveToCI(t)
	simulate(t, func(op *operator) {
		op.found()
		op.stop("h3", os.Kill)
		op.wipe("h1", "h2")
		op.expectInit("h1", "--wait 30s", statusFailure, "gave up after 30s: the first start waits for h3, which does not answer on TCP port 7970$", "founded")
		op.expectInit("h1", "--wait 30s --before 1999-12-31", statusFailure, "gave up after 30s: .* finds no existing cluster", "founded")
		op.expect("h1", op.statusOutputs("h1"), "needs h3 to find its cluster", "the cluster waits|run it on")

		op.launch("h3")
		time.Sleep(2 * startupWait)
		for _, name := range members() {
			op.expectInit(name, "--wait 3s", statusFailure, `h1, h2 have lost their state directories.*"dmutex recover"`, "founded|joins again")
			outputs := op.allOutputs(name)
			delete(outputs, "log") // It has the lines from before the return of h3.
			op.expect(name, outputs, "", "dmutex init")
			inspections := map[string]string{"locks": outputs["locks"], "locks x": outputs["locks x"], "tree x": outputs["tree x"]}
			op.expect(name, inspections, "dmutex recover", "comes? back|no answer from")
			if name != "h3" { // The calls on h3, the surviving member, refer to its status instead.
				op.expect(name, outputs, "dmutex recover", "comes? back")
			}
		}
	})
}

// In each case the command ends before h3 is ready. Nothing may be founded afterward.
func TestInitLeavesNoPermissionBehind(t *testing.T) {
	for name, run := range map[string]func(*operator){
		"it gives up": func(op *operator) {
			op.expectInit("h1", "--wait 30s", statusFailure, "waits for h3, which does not answer on TCP port 7970$", "founded")
			op.launch("h3")
		},
		"the date passes within a call": func(op *operator) {
			op.launch("h3")
			date := time.Now().Add(startupWait - 100*time.Millisecond).In(time.FixedZone("", -5*3600))
			op.expectInit("h1", "--before "+date.Format(time.RFC3339Nano), statusFailure, "date of --before has passed", "founded|gave up")
		},
		"it is killed within a call": func(op *operator) {
			op.launch("h3")
			time.Sleep(startupWait - time.Second)
			p := op.newProcess("h1")
			time.AfterFunc(time.Second/2, p.Kill)
			op.runIn(p, "h1", "init --wait 0")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(op *operator) {
				op.launch("h1", "h2")
				run(op)
				op.expectNoCluster()
				op.expectInit("h1", fmt.Sprint("--before ", time.Now().Add(24*time.Hour).UTC().Format(time.DateOnly)), 0, founded, alarming)
			})
		})
	}
}
