package cli

import (
	"context"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

const embeddedToken = "a-token-of-a-test-0123456789"

// startEmbeddedNodes starts three members and one client on real sockets, without any agent.
func startEmbeddedNodes(t testing.TB, ttl time.Duration) *dmutextest.Cluster {
	t.Helper()
	return dmutextest.New(t, dmutextest.Options{Clients: 1, Config: func(string) dmutex.Config {
		return dmutex.Config{LeaseTTL: ttl}
	}})
}

// embeddedAPIs serves the HTTP API of each node of a cluster. The API of n02 is mounted on a server
// of its program. The other nodes listen on loopback.
type embeddedAPIs struct {
	cluster   *dmutextest.Cluster
	t         testing.TB
	api       map[string]string
	tokenFile string
}

func serveAPIs(t testing.TB, cluster *dmutextest.Cluster) *embeddedAPIs {
	t.Helper()
	e := &embeddedAPIs{cluster: cluster, t: t, api: map[string]string{}, tokenFile: filepath.Join(t.TempDir(), "token")}
	e.must(os.WriteFile(e.tokenFile, []byte(embeddedToken), 0o600))
	for _, name := range []string{"n01", "n03", "c01"} {
		handler, err := dmutexhttp.NewHandler(e.cluster.Node(name), dmutexhttp.Options{})
		e.must(err)
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		e.must(err)
		e.api[name] = listener.Addr().String()
		go handler.Serve(listener)
	}
	handler, err := dmutexhttp.NewHandler(e.cluster.Node("n02"), dmutexhttp.Options{Tokens: []string{embeddedToken}})
	e.must(err)
	mounted := httptest.NewServer(handler)
	t.Cleanup(mounted.Close)
	e.api["n02"] = mounted.Listener.Addr().String()
	return e
}

func (e *embeddedAPIs) must(err error) {
	e.t.Helper()
	if err != nil {
		stall.Timing(e.t).Fatal(err)
	}
}

// launch starts a command against a node.
func (e *embeddedAPIs) launch(node, command string, args ...string) *process {
	e.t.Helper()
	if node == "n02" {
		args = append([]string{"--api-token-file", e.tokenFile}, args...)
	}
	return launch(e.t, e.api[node], append([]string{command}, args...)...)
}

// agentAdvice matches advice to start, inspect or use an agent.
var agentAdvice = regexp.MustCompile(`dmutex.agent|'s agent|start (the|an|its) agent`)

// want runs a command, and checks its status and its output.
func (e *embeddedAPIs) want(node string, status int, text string, args ...string) {
	e.t.Helper()
	p := e.launch(node, args[0], args[1:]...)
	p.want(status)
	stdout, _ := p.stdout.ReadString(0)
	output := stdout + p.stderr.String()
	if !strings.Contains(output, text) {
		stall.Timing(e.t).Errorf("dmutex %q at %s wrote %q, want something about %q", args, node, output, text)
	}
	if advice := agentAdvice.FindString(output); advice != "" {
		e.t.Errorf("dmutex %q at %s mentions %q, but there is no agent: %s", args, node, advice, output)
	}
}

// campaign makes a node compete for the lock a, and sends its name to leaders when a term begins. A
// leader that hangs ignores the end of its term. Any other leader then stops competing.
func (e *embeddedAPIs) campaign(node string, leaders chan<- string, hangs bool) {
	campaign, stop := context.WithCancel(e.t.Context())
	go e.cluster.Node(node).Mutex("a").Lead(campaign, func(term context.Context, _ *dmutex.Lease) error {
		defer stop()
		leaders <- node
		<-term.Done()
		if hangs {
			<-campaign.Done()
		}
		return nil
	})
}

func TestUnlockMovesTheLeaderOfEmbeddedMembers(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Parallel()
	const hangs = true
	stall.Try(t, func(t testing.TB) {
		e, leaders := serveAPIs(t, startEmbeddedNodes(t, testTTL)), make(chan string, 4)
		wantLeader := func(want string) {
			t.Helper()
			poll.Until(t, patience, want+" leads", func() bool { return len(leaders) > 0 })
			if got := <-leaders; got != want {
				stall.Timing(t).Fatalf("%s leads, want %s", got, want)
			}
		}
		e.campaign("n01", leaders, hangs)
		wantLeader("n01")
		e.campaign("n02", leaders, !hangs)
		awaitWaiters(t, e.api["n01"], 1)

		// The leader hangs, so only --force moves it, and only a member may do that.
		e.want("n03", exitBusy, "dmutex unlock --force", "unlock", "a", "--wait", "200ms")
		e.want("c01", exitDenied, "dmutexhttp", "unlock", "a", "--force", "--yes")
		e.want("n03", 0, "n01 no longer holds a", "unlock", "a", "--force", "--yes", "--as", "ann")
		wantLeader("n02")

		// A healthy leader hands the lock to a chosen client, through its own mounted handler.
		e.campaign("n03", leaders, hangs)
		awaitWaiters(t, e.api["n01"], 1)
		e.campaign("c01", leaders, hangs)
		awaitWaiters(t, e.api["n01"], 2)
		launch(t, e.api["n02"], "unlock", "a").want(exitUsage) // It has no token.
		e.want("n02", 0, "c01", "unlock", "a", "--to", "c01")
		wantLeader("c01")

		// A member ends the lease of a client that hangs.
		e.want("n02", 0, "c01 no longer holds a", "unlock", "a", "--force", "--yes")
		wantLeader("n03")
		e.want("n01", 0, `forced by "ann"`, "events")
	})
}

func TestCommandsWorkAgainstAnEmbeddedNode(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		e := serveAPIs(t, startEmbeddedNodes(t, testTTL))
		for _, node := range []string{"n01", "n02"} {
			e.want(node, 0, "", "init")
			e.want(node, 0, "node "+node, "status")
			e.want(node, 0, "n03", "members")
			e.want(node, 0, "ran", "lock", "job-"+node, "--once", "ever", "--", "echo", "ran")
			e.want(node, 0, "job-"+node, "jobs")
			e.want(node, 0, "", "value", "v", "--set", node)
			e.want(node, 0, node, "value", "v")
			e.want(node, 0, "v", "values")
			e.want(node, 0, "shown", "lock", "shown", "--", "sh", "-c", `"$0" locks --api "$1"`, os.Args[0], e.api["n03"])
			e.want(node, 0, "job-"+node, "events")
		}
		e.cluster.Kill("n03")
		poll.Until(t, patience, "n03 is down", func() bool { return e.cluster.Node("n01").Status().Members[2].State == status.StateDown })
		e.want("n01", 0, "on n03", "status")
	})
}

// The command takes longer than the lease TTL to clean up, and then saves its progress.
func TestCommandCleansUpWhileAnEmbeddedNodeCloses(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Parallel()
	const script = `trap 'sleep 7; "$0" value a --set saved; exit' TERM; echo held; while :; do sleep 0.05; done`
	for _, node := range []string{"n01", "n02"} {
		t.Run(node, func(t *testing.T) {
			t.Parallel()
			stall.Try(t, func(t testing.TB) {
				e := serveAPIs(t, startEmbeddedNodes(t, 6*time.Second))
				holder := e.launch(node, "lock", "a", "--", "sh", "-c", script, os.Args[0])
				holder.wantLine("held")
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				e.must(e.cluster.Node(node).Close(ctx))
				holder.want(exitLost)
				holder.wantMessage("shutting down")
				e.want("n03", 0, "saved", "value", "a")
			})
		})
	}
}
