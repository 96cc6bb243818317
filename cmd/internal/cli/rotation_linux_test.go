//go:build slow

package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/transport/lab/freeport"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

// rotation is an agent with TLS and an API token, and the files of its callers.
type rotation struct {
	t       testing.TB
	dir     string
	address string
	peer    string
	agent   *process
}

func (r *rotation) path(name string) string { return filepath.Join(r.dir, name) }

func (r *rotation) write(files map[string][]byte) {
	for name, text := range files {
		if err := os.WriteFile(r.path(name), text, 0o600); err != nil {
			r.t.Fatal(err)
		}
	}
}

// issue returns the files of the agent and those of its callers, with a new token and a new CA.
func (r *rotation) issue() (ofAgent, ofCallers map[string][]byte) {
	ca, token := testca.New(r.t), []byte(keygen.NewSecret())
	pair := ca.Server("127.0.0.1")
	return map[string][]byte{"tokens": token, "tls.crt": pair.Cert, "tls.key": pair.Key}, map[string][]byte{"token": token, "ca.crt": ca.PEM}
}

func (r *rotation) start() {
	r.agent, _ = startAgent(r.t, "--peers", "a="+r.peer, "--name", "a", "--insecure", "--state", r.path("state"),
		"--api", r.address, "--ttl", "10s", "--api-token-file", r.path("tokens"),
		"--api-cert-file", r.path("tls.crt"), "--api-key-file", r.path("tls.key"))
	r.launch("init")
}

// launch starts a caller.
func (r *rotation) launch(args ...string) *process {
	return launch(r.t, r.address, append([]string{args[0], "--api-token-file", r.path("token"), "--api-ca-file", r.path("ca.crt")}, args[1:]...)...)
}

// watch starts a caller, waits for its first line, and collects its further output.
func (r *rotation) watch(command string) (*process, *testutil.Log) {
	p, out := r.launch(strings.Fields(command)...), new(testutil.Log)
	p.line()
	go func() { _, _ = io.Copy(out, p.stdout) }()
	return p, out
}

// watchers returns the commands that print until they are interrupted.
func watchers() (commands []string) {
	for _, command := range []string{"status", "members", "tree", "events", "jobs", "locks", "locks a"} {
		commands = append(commands, command+" --watch", command+" --watch --json")
	}
	return commands
}

// The token and the CA are replaced while all commands that run for long are running.
func TestEveryCommandFollowsRotatedCredentials(t *testing.T) {
	for _, order := range []string{"agent first", "callers first"} {
		t.Run(order, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				addrs := freeport.Addrs(t, 2)
				r := &rotation{t: t, dir: t.TempDir(), address: addrs[0], peer: addrs[1]}
				ofAgent, ofCallers := r.issue()
				r.write(ofAgent)
				r.write(ofCallers)
				r.start()
				exe, _ := os.Executable()
				holder := r.launch("lock", "a", "--", "sh", "-c", `echo in; read x; "$0" value a --set nested && echo out`, exe)
				holder.wantLine("in")
				waiter := r.launch("lock", "a", "--label", "successor", "--", "sh", "-c", "echo next; cat")
				members := r.launch("members", "--wait-for", "absent")
				poll.Until(t, patience, "members waits", func() bool { return strings.Contains(members.stderr.String(), "waiting") })
				running, outputs := []*process{holder, waiter, members}, map[string]*testutil.Log{}
				for _, command := range watchers() {
					p, out := r.watch(command)
					running, outputs[command] = append(running, p), out
				}
				r.rotate(order == "agent first")
				for command, out := range outputs {
					seen := len(out.String())
					poll.Until(t, patience, command+" prints a result", func() bool {
						return strings.HasPrefix(command, "locks a") || isResult(out.String()[seen:])
					})
				}
				for _, p := range running {
					if len(p.exit) > 0 {
						t.Fatalf("dmutex %q has ended: %s", p.cmd.Args[1:], p.stderr.String())
					}
				}
				r.agent.signal(syscall.SIGTERM)
				r.agent.want(0)
				r.start()
				_, _ = fmt.Fprintln(holder.stdin)
				holder.wantLine("out")
				holder.want(exitOK)
				waiter.wantLine("next")
				for _, command := range []string{"locks a --watch", "locks a --watch --json"} {
					poll.Until(t, patience, command+" finds the successor", func() bool { return strings.Contains(outputs[command].String(), "successor") })
				}
			})
		})
	}
}

func TestEveryWatcherOutlastsARestartOfItsAgent(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		addrs := freeport.Addrs(t, 2)
		r := &rotation{t: t, dir: t.TempDir(), address: addrs[0], peer: addrs[1]}
		ofAgent, ofCallers := r.issue()
		r.write(ofAgent)
		r.write(ofCallers)
		r.start()
		r.launch("lock", "a", "--", "true").want(exitOK) // The agent has a quorum, so no watcher begins with an error.
		running, outputs := map[string]*process{}, map[string]*testutil.Log{}
		for _, command := range watchers() {
			running[command], outputs[command] = r.watch(command)
		}
		await := func(what string, shown func(command, last string) bool) {
			for command, p := range running {
				poll.Until(t, patience, command+" prints "+what, func() bool {
					if len(p.exit) > 0 {
						t.Fatalf("dmutex %s has ended: %s", command, p.stderr.String())
					}
					lines := strings.Split(strings.TrimSpace(outputs[command].String()), "\n")
					return shown(command, lines[len(lines)-1])
				})
			}
		}
		isError := func(command, last string) bool {
			if strings.HasSuffix(command, "--json") {
				return strings.Contains(last, `"error":`)
			}
			return strings.Contains(last, "no agent answers") || strings.Contains(last, "unknown holder")
		}
		r.agent.signal(syscall.SIGTERM)
		r.agent.want(0)
		await("the error", isError)
		r.start()
		await("a result", func(command, last string) bool { return !isError(command, last) })
	})
}

// isResult reports whether the latest output of a watcher is a result, and not an error.
func isResult(text string) bool {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	last := lines[len(lines)-1]
	return last != "" && !strings.Contains(last, "cannot connect") && !strings.Contains(last, "requires its API token")
}

// rotate replaces all files. The callers' files are missing, empty and incomplete for a while.
func (r *rotation) rotate(agentFirst bool) {
	const twoPolls = 2*queryInterval + 100*time.Millisecond
	ofAgent, ofCallers := r.issue()
	reload := func() {
		r.write(ofAgent)
		r.agent.signal(syscall.SIGHUP)
		poll.Until(r.t, patience, "the reload", func() bool { return strings.Contains(r.agent.stderr.String(), "reloaded the API token") })
	}
	if agentFirst {
		reload()
	}
	for _, step := range []func(){
		func() { _, _ = os.Remove(r.path("token")), os.Remove(r.path("ca.crt")) },
		func() { r.write(map[string][]byte{"token": ofCallers["token"][:20], "ca.crt": nil}) },
		func() { r.write(ofCallers) },
	} {
		step()
		time.Sleep(twoPolls)
	}
	if !agentFirst {
		reload()
	}
}
