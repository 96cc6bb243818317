//go:build acceptance && linux

package acceptance

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

// secureAPI is the API of the agent n1 with TLS, and with a token for each role.
type secureAPI struct {
	cluster *cluster

	api   string
	flags []string
	agent *program
}

// serveSecureAPI creates the certificates and tokens, and starts n1 with them.
func serveSecureAPI(c *cluster) *secureAPI {
	t := c.t
	t.Helper()
	s := &secureAPI{cluster: c}
	s.api = "https://localhost" + strings.TrimPrefix(s.cluster.API("n1"), "127.0.0.1")
	for _, dir := range []string{"old", "new"} {
		ca := testca.New(t)
		ca.Write(s.cluster.path(dir), ca.Server("localhost"))
	}
	for _, args := range [][]string{
		{"--out", s.cluster.path("admin")},
		{"--out", s.cluster.path("read"), "--role", "read"},
		{"--out", s.cluster.path("lock"), "--role", "lock", "--prefix", "billing/"},
	} {
		s.cluster.dmutex("", append([]string{"keygen"}, args...)...).want(0)
	}
	s.install("old", "read", "lock", "admin")
	s.flags = []string{
		"agent", "--peers", "n1=" + s.cluster.address("n1"), "--name", "n1", "--api", s.cluster.API("n1"),
		"--api-token-file", s.cluster.path("tokens"), "--api-cert-file", s.cluster.path("tls.crt"), "--api-key-file", s.cluster.path("tls.key"),
	}
	s.startAgent("old")
	return s
}

func (s *secureAPI) startAgent(ca string) {
	s.agent = s.cluster.dmutex("", append(slices.Clone(s.flags), "--state", s.cluster.StateDir("n1"))...)
	poll.Until(s.cluster.t, patience, "the agent is ready", func() bool { return s.as(ca, "admin", "init").wait() == 0 })
}

// install writes the files of the agent.
func (s *secureAPI) install(ca string, tokens ...string) {
	for target, sources := range map[string][]string{"tokens": tokens, "tls.crt": {ca + "/tls.crt"}, "tls.key": {ca + "/tls.key"}} {
		var all []byte
		for _, source := range sources {
			text, err := os.ReadFile(s.cluster.path(source))
			s.cluster.must(err)
			all = append(all, text...)
		}
		s.cluster.must(os.WriteFile(s.cluster.path(target), all, 0o600))
	}
}

// as starts a command that trusts a CA and has a token.
func (s *secureAPI) as(ca, token, command string, args ...string) *program {
	access := []string{command, "--api", s.api, "--api-ca-file", s.cluster.path(ca + "/ca.crt"), "--api-token-file", s.cluster.path(token)}
	return s.cluster.job("n1", append(access, args...)...)
}

func TestLeastPrivilegeOfEachCommand(t *testing.T) {
	check(t, func(t testing.TB) {
		s := serveSecureAPI(newCluster(t, fleet.Config{Members: fleet.Names(1)}))
		// The statuses are those for the tokens read, lock (with the prefix billing/) and admin.
		for line, want := range map[string][3]int{
			"lock billing/a -- true": {77, 0, 0},
			"lock billing/a billing/b --wait 9s --require-token --label x --grace 100ms --max-hold 1h -- true": {77, 0, 0},
			"lock billing/s --limit 3 --try -- true":                                                           {77, 0, 0},
			"lock billing/r --shared -- true":                                                                  {77, 0, 0},
			"lock billing/j --once ever -- true":                                                               {77, 0, 0},
			"lock other -- true":                                                                               {77, 77, 0},
			"lock billing/a other -- true":                                                                     {77, 77, 0},
			"value billing/v --set 1":                                                                          {77, 0, 0},
			"value other --set 1":                                                                              {77, 77, 0},
			"jobs":                                                                                             {0, 0, 0},
			"status":                                                                                           {0, 0, 0},
			"members":                                                                                          {0, 0, 0},
			"tree":                                                                                             {0, 0, 0},
			"locks":                                                                                            {0, 0, 0},
			"locks other":                                                                                      {0, 77, 0},
			"events":                                                                                           {0, 77, 0},
		} {
			for i, token := range []string{"read", "lock", "admin"} {
				args := strings.Fields(line)
				p := s.as("old", token, args[0], args[1:]...)
				if got := p.wait(); got != want[i] {
					t.Errorf("FAIL %s with the token %s: exit %d, want %d: %s", line, token, got, want[i], p.output())
				}
			}
		}
		s.as("old", "read", "jobs", "--forget", "billing/j").want(77)
		s.as("old", "lock", "jobs", "--forget", "billing/j").want(0)
	})
}

func TestLeastPrivilegeOfAForcedUnlock(t *testing.T) {
	check(t, func(t testing.TB) {
		s, j := serveSecureAPI(newCluster(t, fleet.Config{Members: fleet.Names(1)})), newJournal(t)
		holder := s.as("old", "lock", "lock", "billing/a", "--", "sh", "-c", stubborn(j))
		poll.Until(t, patience, "the holder's command", func() bool { return j.has("holder", 0) })
		s.as("old", "lock", "unlock", "--force", "--yes", "billing/a").want(77)
		// The guard of a suspended job learns of the forced unlock from a connection that uses TLS.
		s.cluster.must(holder.Signal(syscall.SIGTSTP))
		poll.UntilFinal(t, patience, "the job is suspended", func() bool {
			text, _ := os.ReadFile(filepath.Join("/proc", strconv.Itoa(holder.PID()), "status"))
			return strings.Contains(string(text), "State:\tT")
		})
		s.as("old", "admin", "unlock", "--force", "--yes", "billing/a").want(0)
		holder.want(70)
	})
}

func TestLeastPrivilegeAcrossRestartAndRotation(t *testing.T) {
	check(t, func(t testing.TB) {
		s, j := serveSecureAPI(newCluster(t, fleet.Config{Members: fleet.Names(1)})), newJournal(t)
		began := time.Now()
		holder := s.as("old", "lock", "lock", "billing/a", "--", "sh", "-c", stubborn(j))
		poll.Until(t, patience, "the holder's command", func() bool { return j.has("holder", 0) })
		s.cluster.must(s.agent.Signal(syscall.SIGTERM))
		s.agent.want(0)
		s.startAgent("old")
		time.Sleep(ttl)
		s.install("new", "read", "lock", "admin")
		// Without --state, the check succeeds only if it reaches the running agent.
		s.cluster.dmutex("", append(slices.Clone(s.flags), "--check")...).want(0)
		s.cluster.must(s.agent.Signal(syscall.SIGHUP))
		poll.Until(t, patience, "the new certificate", func() bool { return s.as("new", "read", "status").wait() == 0 })
		s.as("old", "read", "status").want(64)
		time.Sleep(2 * ttl)
		holder.holds(began)

		s.install("new", "read", "admin")
		s.cluster.must(s.agent.Signal(syscall.SIGHUP))
		holder.want(70)
		s.as("new", "lock", "lock", "billing/b", "--", "true").want(64)
	})
}
