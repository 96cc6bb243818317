package agent

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/sirupsen/logrus/hooks/test"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

const (
	day       = 24 * time.Hour
	somePeers = "\npeers = [\"a\"]"
)

// reloadTest runs a reloader in virtual time, on real files. It also acts as the certificates.
type reloadTest struct {
	problems *reporter
	t        *testing.T
	dir      string
	hangups  chan os.Signal
	log      *logrus.Logger
	lines    *test.Hook

	mu        sync.Mutex // The race detector does not know that a timer orders accesses.
	reloads   int
	reloadErr error
	expires   time.Time
	token     string
}

func (r *reloadTest) Reload() (err error) {
	r.locked(func() { r.reloads, err = r.reloads+1, r.reloadErr })
	return err
}

func (r *reloadTest) Expires() (expires time.Time) {
	r.locked(func() { expires = r.expires })
	return expires
}

func (r *reloadTest) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func runReloadTest(t *testing.T, f func(r *reloadTest), flags ...string) {
	t.Helper()
	dir := certifiedMember(t, testca.New(t), "a")
	synctest.Test(t, func(t *testing.T) {
		r := &reloadTest{t: t, dir: dir, hangups: make(chan os.Signal), expires: time.Now().Add(365 * day)}
		r.log, r.lines = test.NewNullLogger()
		r.problems = &reporter{log: r.log}
		r.write("token", keygen.NewSecret())
		r.write("agent.toml", `ttl = "2s"`+somePeers)
		flags = append(flags, "--keys", dir, "--api-token-file", r.path("token"))
		c, err := read(Options{Flags: parsedFlags(t, flags...), File: r.path("agent.toml")})
		if err != nil {
			t.Fatal(err)
		}
		c.keysStamp = fingerprint(mtls.Files(dir))
		go (&reloader{
			config: c, log: logrus.NewEntry(r.log), certs: []*certificateFiles{c.credentialFiles(r)},
			setPeers: func([]dmutex.Peer) error { return nil }, setTokens: func(tokens ...string) { r.token = tokens[0] },
			setMonitoring: func(string) {}, problems: r.problems, failures: make(map[string]bool),
		}).run(t.Context(), r.hangups)
		synctest.Wait()
		f(r)
	})
}

func (r *reloadTest) path(name string) string { return filepath.Join(r.dir, name) }

func (r *reloadTest) write(name, text string) {
	r.t.Helper()
	r.must(os.WriteFile(r.path(name), []byte(text), 0o600))
}

func (r *reloadTest) must(errs ...error) {
	r.t.Helper()
	if err := errors.Join(errs...); err != nil {
		r.t.Fatal(err)
	}
}

func (r *reloadTest) hangUp() {
	r.hangups <- syscall.SIGHUP
	synctest.Wait()
}

// wantReloads lets time pass, and then checks how often the certificates were reloaded in total.
func (r *reloadTest) wantReloads(after time.Duration, want int, when string) {
	r.t.Helper()
	synctest.Sleep(after)
	var got int
	if r.locked(func() { got = r.reloads }); got != want {
		r.t.Errorf("%s: got %d reloads, want %d", when, got, want)
	}
}

// wantLines checks how many lines since the previous call contain a text.
func (r *reloadTest) wantLines(text string, want int) {
	r.t.Helper()
	synctest.Wait()
	var all string
	for _, entry := range r.lines.AllEntries() {
		line, _ := entry.String()
		all += line
	}
	if got := strings.Count(all, text); got != want {
		r.t.Errorf("got %d lines with %q, want %d:\n%s", got, text, want, all)
	}
	r.lines.Reset()
}

func TestSIGHUPReloadsEachFileIndependently(t *testing.T) {
	runReloadTest(t, func(r *reloadTest) {
		r.hangUp()
		r.wantReloads(0, 1, "after SIGHUP")
		r.wantLines("reloaded the", 2)

		token := keygen.NewSecret()
		r.write("token", token)
		r.write("agent.toml", "not TOML")
		r.reloadErr = errors.New("unknown CA")
		r.hangUp()
		r.wantLines("cannot reload the", 2)
		if r.token != token {
			t.Error("errors in other files kept the new token from being used")
		}
	})
}

func TestSIGHUPAppliesTheLogLevelAndNamesOtherChanges(t *testing.T) {
	runReloadTest(t, func(r *reloadTest) {
		for _, step := range []struct {
			file  string
			level logrus.Level
			text  string
			lines int
		}{
			{"ttl = \"2s\"\nlog-level = \"debug\"", logrus.DebugLevel, "needs a restart", 0},
			{"ttl = \"2s\"\nlog-level = \"error\"", logrus.ErrorLevel, "changed the log level", 1},
			{"ttl = \"4s\"\ncluster = \"x\"", logrus.InfoLevel, "needs a restart: cluster, ttl changed", 1},
			{"ttl = 4\nlog-level = \"debug\"", logrus.InfoLevel, "cannot reload the settings", 1},
			{"peers = [\"a=h\", \"a=h\"]\nlog-level = \"debug\"", logrus.InfoLevel, "listed twice", 1},
			{"ttl = \"2s\"", logrus.InfoLevel, "needs a restart", 0},
			{"ttl = \"1ms\"", logrus.InfoLevel, "cannot reload the settings", 1},
			{"ttl = \"2s\"", logrus.InfoLevel, "settings", 0},
		} {
			if !strings.Contains(step.file, "peers") {
				step.file += somePeers
			}
			r.write("agent.toml", step.file)
			r.hangUp()
			r.wantLines(step.text, step.lines)
			if got := r.log.GetLevel(); got != step.level {
				t.Errorf("%q: got level %v, want %v", step.file, got, step.level)
			}
		}
	})
}

func TestTokenFileIsReloadedWhenItsModeIsCorrected(t *testing.T) {
	runReloadTest(t, func(r *reloadTest) {
		r.write("token", keygen.NewSecret()+"\n")
		r.must(os.Chmod(r.path("token"), 0o644))
		time.Sleep(2 * autoReloadInterval)
		r.wantLines("cannot reload the API token", 1)
		r.must(os.Chmod(r.path("token"), 0o600))
		time.Sleep(2 * autoReloadInterval)
		r.wantLines("reloaded the API token", 1)
	}, "--auto-reload")
}

func TestChangedCertificatesAreReloaded(t *testing.T) {
	runReloadTest(t, func(r *reloadTest) {
		r.wantReloads(time.Hour, 0, "without a change")
		r.write("tls.crt", "a new certificate")
		r.wantReloads(certPollInterval, 1, "with a new certificate")
		r.locked(func() { r.reloadErr = errors.New("the key does not match") })
		r.write("tls.key", "a new key")
		r.wantReloads(certPollInterval, 2, "with a new key")
		r.wantReloads(time.Hour, 2, "without a change after a failure")
		r.must(os.Remove(r.path("ca.crt")))
		r.wantReloads(certPollInterval, 3, "with a missing file")
		if r.token != "" {
			t.Error("the token was reloaded without SIGHUP")
		}
	})
}

// Kubernetes updates a secret by pointing the link "..data" to another directory. Each file is a
// link through "..data".
func TestKubernetesSecretsAreReloaded(t *testing.T) {
	runReloadTest(t, func(r *reloadTest) {
		for i, version := range []string{"..1", "..22"} {
			r.must(os.Mkdir(r.path(version), 0o700))
			r.write(version+"/tls.crt", version)
			r.must(os.Symlink(version, r.path("..next")), os.Rename(r.path("..next"), r.path("..data")))
			if i == 0 {
				r.must(os.Remove(r.path("tls.crt")), os.Symlink("..data/tls.crt", r.path("tls.crt")))
			}
			r.wantReloads(certPollInterval, i+1, "with "+version)
		}
	})
}

func TestAutoReloadActsLikeSIGHUPWhenAFileChanges(t *testing.T) {
	for flag, reloads := range map[string]int{"--auto-reload": 1, "--auto-reload=false": 0} {
		runReloadTest(t, func(r *reloadTest) {
			r.wantReloads(time.Minute, 0, "without a change")
			r.write("agent.toml", "ttl = \"2s\"\nlog-level = \"debug\""+somePeers)
			r.wantReloads(autoReloadInterval, reloads, "with new settings")
			r.wantLines("changed the log level", reloads)
			r.write("token", "# This file has another size.\n"+keygen.NewSecret())
			r.wantReloads(autoReloadInterval, 2*reloads, "with a new token")
			r.wantLines("reloaded the API token", reloads)
			r.write("agent.toml", "not TOML")
			r.wantReloads(time.Minute, 3*reloads, "with invalid settings")
			r.wantLines("cannot reload the settings", reloads)
		}, flag)
	}
}

func TestCertificateThatChangesDuringTheStartIsReloaded(t *testing.T) {
	c := defaultConfig()
	c.keysDir = certifiedMember(t, testca.New(t), "a")
	if err := errors.Join(c.identify(), os.WriteFile(filepath.Join(c.keysDir, mtls.CertFile), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		r := &reloadTest{t: t}
		log, _ := test.NewNullLogger()
		reloader := newReloader(t.Context(), &agent{config: c, log: logrus.NewEntry(log)}, &reporter{log: log})
		reloader.certs[0].loaded = r
		go reloader.run(t.Context(), nil)
		r.wantReloads(3*certPollInterval, 1, "after the start")
	})
}

// Opening a pipe that has no writer would block all later reloads.
func TestSIGHUPDoesNotOpenPipes(t *testing.T) {
	runReloadTest(t, func(r *reloadTest) {
		for _, name := range []string{"agent.toml", "tls.key", "token"} {
			r.must(os.Remove(r.path(name)), syscall.Mkfifo(r.path(name), 0o600))
		}
		r.hangUp()
		r.wantLines("not a regular file", 3)
	})
}

func TestProblemsOfAReloadLastUntilTheirCauseIsGone(t *testing.T) {
	runReloadTest(t, func(r *reloadTest) {
		for _, step := range []struct {
			file, text           string
			failed, needsRestart bool
		}{
			{"token", "short", true, false},
			{"agent.toml", "ttl = 4", true, false},
			{"agent.toml", `ttl = "4s"` + somePeers, true, true},
			{"token", keygen.NewSecret(), false, true},
			{"agent.toml", `ttl = "2s"` + somePeers, false, false},
		} {
			r.write(step.file, step.text)
			r.hangUp()
			r.problems.want(t, problem.ReloadFailed, step.failed)
			r.problems.want(t, problem.RestartNeeded, step.needsRestart)
		}
	})
}

func TestSIGHUPWithoutFilesIsLogged(t *testing.T) {
	log, lines := test.NewNullLogger()
	(&reloader{config: defaultConfig(), log: logrus.NewEntry(log), setMonitoring: func(string) {}, problems: new(reporter)}).reloadAll()
	if entry := lines.LastEntry(); entry == nil || !strings.Contains(entry.Message, "has no effect") {
		t.Errorf("logged %v, want a line that SIGHUP has no effect", entry)
	}
}
