//go:build slow

package conformance

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/status"
)

// The interfaces are the columns of the table.
const (
	theCommand = iota
	inGo
	inPython
	inNode
	interfaces
)

// notApplicable begins a cell whose interface lacks a behavior. The reason follows.
const notApplicable = "Does not apply: "

// behavior is one row of the table in docs/programs/CLIENTS.md. Each cell says how an interface offers it.
type behavior struct {
	text  string
	cells [interfaces]string
	cases map[string]func(*setup)
}

func everywhere(cell string) [interfaces]string { return [...]string{cell, cell, cell, cell} }

func behaviors() []behavior {
	return []behavior{{
		"A holder keeps its lease while its work blocks.",
		[...]string{"Yes", "Yes", "Yes, but see [the GIL][gil].", "Yes"},
		map[string]func(*setup){"blocked work": blockedWork},
	}, {
		"A caller that was suspended in a wait, a read or a release does not blame its agent.",
		everywhere("Yes"),
		map[string]func(*setup){
			"a suspended wait":                 func(s *setup) { s.suspends(1, "acquire", "lock 1", "busy") },
			"a suspended wait with two agents": func(s *setup) { s.suspends(2, "acquire", "lock 1", "busy") },
			"a suspended try":                  func(s *setup) { s.suspends(1, "acquire", "lock 0", "busy") },
			"a suspended job":                  func(s *setup) { s.suspends(1, "acquire", "job", "ok") },
			"a suspended release":              func(s *setup) { s.suspends(1, "release", "release", "ok") },
			"a suspended read":                 func(s *setup) { s.suspends(1, "value", "peek", "ok") },
			"a suspended read with two agents": func(s *setup) { s.suspends(2, "value", "peek", "ok") },
		},
	}, {
		"The calls of a process get a lock in their order.",
		[...]string{notApplicable + "a process makes one call.", notApplicable + "goroutines have no order.", "`async with`", "Yes"},
		map[string]func(*setup){"the order of calls": orderOfCalls},
	}, {
		"A lease keeps its API token until its own agent refuses it.",
		everywhere("Yes"),
		map[string]func(*setup){"a token that one agent lacks": tokenThatOneAgentLacks, "a narrower token": narrowerToken},
	}, {
		"The file of the API token is followed, also after a change of the working directory.",
		everywhere("Yes"),
		map[string]func(*setup){"a relative file": relativeFile},
	}, {
		"Work is notified before its lock is released.",
		[...]string{notApplicable + "the release awaits the work.", "`lease.Context()`", "`lease.step_down`", "`lease.signal`"},
		map[string]func(*setup){"a signal before the release": signalBeforeRelease},
	}, {
		"`dmutex unlock` and a stopping agent ask a job to stop. Its run has then failed.",
		[...]string{"SIGTERM", "The context ends.", "`lease.check()` raises.", "`lease.signal` aborts."},
		map[string]func(*setup){"an unlocked job": unlockedJob, "a job at a stopping agent": jobAtStoppingAgent},
	}, {
		"A job that does not listen to that request still succeeds.",
		[...]string{
			notApplicable + "every process gets the signal.",
			"It must not use its context.", "It must not have seen the request.", "It must not take a signal.",
		},
		map[string]func(*setup){"a job that does not listen": jobThatDoesNotListen},
	}, {
		"A job can have a longest time, after which it is not retried by default.",
		[...]string{"`--max-hold`", "`WithMaxHold`", "`max_hold`", "`maxHold`"},
		map[string]func(*setup){"an overdue job": overdueJob},
	}, {
		"A paused job is skipped. With the period `ever`, the call fails.",
		everywhere("Yes"),
		map[string]func(*setup){"a paused job": pausedJob},
	}, {
		"A drain waits for a running job. A new job has a miss, and waits for the end of the drain.",
		everywhere("Yes"),
		map[string]func(*setup){"a job before a drain": jobBeforeDrain, "a job in a drain": jobInDrain},
	}, {
		"Any certificate of the CA file is trusted. Without that file, the system's CAs are.",
		[...]string{"Yes", "Yes", "Yes", "Yes, and those of Node.js."},
		map[string]func(*setup){
			"a root CA":                  func(s *setup) { s.trusts("root", "other", "ok") },
			"an intermediate CA":         func(s *setup) { s.trusts("issuing", "other", "ok") },
			"the agent's certificate":    func(s *setup) { s.trusts("agent", "other", "ok") },
			"a CA of the system":         func(s *setup) { s.trusts("", "root", "ok") },
			"a file replaces the system": func(s *setup) { s.trusts("other", "root", "error") },
		},
	}, {
		"`dmutex locks` shows the program without its arguments, and the PID of a local caller.",
		everywhere("Yes"),
		map[string]func(*setup){"the holder's label": labelOfHolder},
	}, {
		"A leader campaigns again after its term, and while no agent responds.",
		[...]string{notApplicable + "its service manager restarts it.", "`Lead`", "`lead`", "`lead`"},
		map[string]func(*setup){"a second term": secondTerm, "a leader before its agent": leaderBeforeItsAgent},
	}}
}

func blockedWork(s *setup) {
	r := s.start(1)
	r.expect("lock 0", "ok")
	r.send("block 5")
	if _, err := r.rival(4500 * time.Millisecond); err == nil {
		stall.Timing(r.t).Fatal("a rival has acquired the lock")
	}
	r.answer()
	r.expect("check", "ok")
	r.expect("release", "ok")
}

// suspends stops a caller during its first call of a kind. The response arrives only after the caller has
// resumed, so its timeout always comes first.
func (s *setup) suspends(proxies int, kind, command, want string) {
	r := s.start(proxies)
	switch {
	case want == "busy":
		r.takeOver()
	case kind == "release":
		r.expect("lock 0", "ok")
	}
	r.inject(kind, func(c *call) {
		time.Sleep(200 * time.Millisecond) // The caller begins to wait for the response.
		r.signalCaller(syscall.SIGSTOP)
		code, body := r.forward(c)
		time.Sleep(time.Until(c.arrived.Add(suspension)))
		r.signalCaller(syscall.SIGCONT)
		time.Sleep(200 * time.Millisecond)
		r.respond(c, code, body)
	}, r.pass)
	r.expect(command, want)
}

// suspension outlasts the timeouts of these calls.
const suspension = 9 * time.Second

// signalCaller sends a signal to the driver and its children, one of which may be the command.
func (r *trial) signalCaller(signal syscall.Signal) {
	pids := []string{strconv.Itoa(r.driver.PID())}
	files, _ := filepath.Glob("/proc/" + pids[0] + "/task/*/children") // The pattern is valid.
	for _, file := range files {
		children, _ := os.ReadFile(file) // The thread may have exited.
		pids = append(pids, strings.Fields(string(children))...)
	}
	for _, text := range pids {
		pid, _ := strconv.Atoi(text)
		if err := syscall.Kill(pid, signal); err != nil {
			r.t.Error(err)
		}
	}
}

// orderOfCalls delays the first call, as a new connection can.
func orderOfCalls(s *setup) {
	r := s.start(1)
	r.inject("acquire", r.slowLink(100*time.Millisecond), r.pass)
	r.expect("order", "ok")
	rival := r.takeOver()
	before := len(r.seen("acquire"))
	r.inject("acquire", r.slowLink(100*time.Millisecond), r.pass)
	r.send("order")
	poll.Until(r.t, patience, "a second call arrives", func() bool { return len(r.seen("acquire")) > before+2 })
	r.must(rival.Unlock(r.t.Context()))
	if got := r.answer(); got != "ok" {
		r.t.Errorf("behind a rival, the client answers %q", got)
	}
}

// tokenThatOneAgentLacks gives a new token to the caller and to the agent that does not have the lease.
func tokenThatOneAgentLacks(s *setup) {
	r := s.start(2)
	r.expect("lock 0", "ok")
	own := r.seen("acquire")[0].proxy
	r.inject("", func(c *call) {
		switch {
		case c.proxy == own && c.kind == "acquire":
			r.reply(503, closed)(c)
		case (c.proxy == own) != s.isSentWith(c, "old"):
			r.reply(401, unauthorized)(c)
		default:
			r.pass(c)
		}
	})
	s.giveToken("new")
	r.expect("try 12", "ok")
	r.expectHeldFor(4 * time.Second)
}

// narrowerToken gives the caller a token that permits only one of its two leases.
func narrowerToken(s *setup) {
	r := s.start(1)
	r.expect("others 1", "ok")
	r.expect("lock 0", "ok")
	r.inject("acquire", func(c *call) {
		if s.isSentWith(c, "old") {
			r.reply(401, unauthorized)(c)
			return
		}
		r.pass(c)
	})
	s.giveToken("narrow")
	r.expect("try 12", "ok")
	r.expectHeldFor(4 * time.Second)
}

func relativeFile(s *setup) {
	dir, err := filepath.Abs(root)
	s.must(err)
	path, err := filepath.Rel(filepath.Dir(dir), s.giveToken("old"))
	s.must(err)
	s.env = append(s.env, "DMUTEX_API_TOKEN_FILE=cmd/../../"+path) // Without cmd, it could also be valid elsewhere.
	r := s.start(1)
	r.expect("lock 0", "ok")
	r.expect("chdir", "ok")
	s.giveToken("new")
	r.inject("", func(c *call) {
		if s.isSentWith(c, "old") {
			r.reply(401, unauthorized)(c)
			return
		}
		r.pass(c)
	})
	r.expectHeldFor(4 * time.Second)
}

func signalBeforeRelease(s *setup) {
	r := s.start(1)
	ended := filepath.Join(s.dir, "ended")
	r.expect("lock 0", "ok")
	r.expect("listen "+ended, "ok")
	if _, err := os.Stat(ended); err == nil {
		r.t.Fatal("the work was notified while it held the lock")
	}
	r.inject("release", hang)
	r.send("release")
	poll.Until(r.t, 10*time.Second, "the work is notified", func() bool {
		_, err := os.Stat(ended)
		return err == nil
	})
}

// expectFailedRun checks that a job has ended without a success, and has recorded that.
func (r *trial) expectFailedRun() {
	r.t.Helper()
	if got := r.answer(); got == "ok" {
		r.t.Error("the client reports a success")
	}
	job, err := r.agents.Client("n1").Job(r.t.Context(), name)
	if got := job.Latest().State; got != status.JobFailed {
		stall.Timing(r.t).Errorf("the state of the run is %q, want failed: %v", got, err)
	}
}

func (r *trial) unlock() {
	r.t.Helper()
	if out, err := r.agents.On("n1", "unlock", "--wait", "10s", name).CombinedOutput(); err != nil {
		stall.Timing(r.t).Fatalf("%v: %s", err, out)
	}
}

func unlockedJob(s *setup) {
	r := s.start(1)
	r.expect("job waits", "started")
	r.unlock()
	r.expectFailedRun()
	r.expect("job", "ok")
}

func jobThatDoesNotListen(s *setup) {
	r := s.start(1)
	r.expect("job sleeps", "started")
	r.unlock()
	if got := r.answer(); got != "ok" {
		stall.Timing(r.t).Errorf("the client answers %q, want ok", got)
	}
	r.expect("job", "skipped")
}

func jobAtStoppingAgent(s *setup) {
	r := s.start(1)
	r.expect("job waits", "started")
	r.must(r.agents.StopForGood(r.t.Context(), "n1"))
	r.must(r.agents.Start(r.t.Context(), "n1"))
	r.agents.MustBeReady(r.t, "n1")
	r.expectFailedRun()
}

func overdueJob(s *setup) {
	r := s.start(1)
	r.expect("max-hold 0.5", "ok")
	r.expect("job waits", "started")
	r.expectFailedRun()
	r.expectError("job", "attempt")
}

func pausedJob(s *setup) {
	r := s.start(1)
	_, err := r.agents.Client("n1").PauseJob(r.t.Context(), name, 0)
	r.must(err)
	r.send("job")
	if got := r.answer(); got != "busy" && !strings.Contains(got, "paused") {
		stall.Timing(r.t).Fatalf("with the period ever, the client answers %q", got)
	}
	r.expect("period monthly", "ok")
	r.send("job")
	r.answer()
	r.expectRuns(0)
	_, err = r.agents.Client("n1").ResumeJob(r.t.Context(), name)
	r.must(err)
	r.expect("job", "ok")
	r.expectRuns(1)
}

func (r *trial) drain(lasts time.Duration) (jobs []string) {
	r.t.Helper()
	response, err := r.agents.Client("n1").Drain(r.t.Context(), lasts)
	r.must(err)
	return response.Jobs
}

func jobBeforeDrain(s *setup) {
	r := s.start(1)
	r.expect("job waits", "started")
	if jobs := r.drain(time.Hour); !slices.Equal(jobs, []string{name}) {
		r.t.Errorf("the drain waits for %q", jobs)
	}
	r.unlock()
	r.answer()
	if jobs := r.drain(time.Hour); jobs != nil {
		r.t.Errorf("the drain still waits for %q", jobs)
	}
}

func jobInDrain(s *setup) {
	r := s.start(1)
	r.drain(time.Hour)
	r.send("job")
	poll.Until(r.t, patience, "the job has a miss", func() bool {
		job, _ := r.agents.Client("n1").Job(r.t.Context(), name)
		return strings.Contains(job.Miss.Detail, "drained")
	})
	r.expectRuns(0)
	r.drain(0)
	if got := r.answer(); got != "ok" {
		stall.Timing(r.t).Errorf("the client answers %q, want ok", got)
	}
	r.expectRuns(1)
}

// trusts checks a client's answer with one certificate in its CA file, and one in the system's store.
func (s *setup) trusts(file, system, want string) {
	s.serveTLS()
	s.env = append(s.env, "SSL_CERT_FILE="+s.systemStore(system))
	if file != "" {
		s.env = append(s.env, "DMUTEX_API_CA_FILE="+s.certificate(file))
	}
	r := s.start(1)
	r.send("lock 0")
	if got := r.answer(); !strings.HasPrefix(got, want) {
		stall.Timing(r.t).Errorf("the client answers %q, want %s", got, want)
	}
}

func labelOfHolder(s *setup) {
	r := s.start(1)
	r.expect("lock 0", "ok")
	lock, err := r.agents.Client("n1").InspectLock(r.t.Context(), name)
	r.must(err)
	if len(lock.Holders) != 1 {
		r.t.Fatalf("the holders are %+v", lock.Holders)
	}
	holder := lock.Holders[0]
	arguments, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", holder.PID))
	isProgram := holder.Label != "" && bytes.Contains(arguments, []byte(holder.Label+"\x00"))
	if !bytes.Contains(arguments, []byte(name)) || !isProgram || strings.Contains(holder.Label, name) {
		r.t.Errorf("the holder has the label %q and the PID %d, whose arguments are %q", holder.Label, holder.PID, arguments)
	}
}

func secondTerm(s *setup) {
	r := s.start(1)
	r.expect("lead", "started")
	r.unlock()
	if got := r.answer(); got != "ok" || len(r.seen("release")) != 2 {
		r.t.Errorf("the client answers %q after %d terms, want ok after 2", got, len(r.seen("release")))
	}
}

func leaderBeforeItsAgent(s *setup) {
	r := s.start(1)
	r.inject("", disconnect)
	r.send("lead")
	poll.Until(r.t, patience, "the client campaigns", func() bool { return len(r.seen("acquire")) > 0 })
	time.Sleep(4 * time.Second)
	r.inject("", r.pass)
	if got := r.answer(); got != "started" {
		r.t.Errorf("the client answers %q, want started", got)
	}
}
