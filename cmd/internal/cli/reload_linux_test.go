package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/transport/mtls"
)

// fakeCertificates count how often they are read.
type fakeCertificates struct {
	mu      sync.Mutex // the race detector does not know that a timer follows a write
	reloads int
	err     error
	expires time.Time
}

func (f *fakeCertificates) Reload() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reloads++
	return f.err
}

func (f *fakeCertificates) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reloads
}

func (f *fakeCertificates) Expires() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.expires
}

func (f *fakeCertificates) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
}

func (f *fakeCertificates) expireAt(at time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.expires = at
}

// keeperWorld is a keeper in a bubble with files of its own.
type keeperWorld struct {
	t       *testing.T
	keeper  *keyKeeper
	certs   *fakeCertificates
	files   []string
	hangups chan os.Signal
	log     buffer
	read    int // of log
	token   string
}

func inKeeperWorld(t *testing.T, f func(w *keeperWorld)) {
	t.Helper()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		w := &keeperWorld{t: t, certs: &fakeCertificates{expires: time.Now().AddDate(1, 0, 0)}, hangups: make(chan os.Signal, 1)}
		for _, name := range []string{"ca.crt", "a.crt", "a.key", "token"} {
			w.files = append(w.files, filepath.Join(dir, name))
			w.write(len(w.files)-1, keygen.NewSecret())
		}
		log := logrus.New()
		log.SetOutput(&w.log)
		w.keeper = &keyKeeper{
			log: log, tls: w.certs, tlsFiles: w.files[:3], token: w.files[3],
			setToken: func(token string) { w.token = token },
		}
		w.keeper.seen = stateOf(w.keeper.tlsFiles)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); w.keeper.run(ctx, w.hangups) }()
		synctest.Wait()
		f(w)
		cancel()
		<-done
	})
}

func (w *keeperWorld) write(file int, text string) {
	w.t.Helper()
	if err := os.WriteFile(w.files[file], []byte(text), 0o600); err != nil {
		w.t.Fatal(err)
	}
}

func (w *keeperWorld) hangUp() {
	w.hangups <- syscall.SIGHUP
	synctest.Wait()
}

// lines counts those that say something since the last call.
func (w *keeperWorld) lines(text string) int {
	n := 0
	fresh := w.log.String()[w.read:]
	w.read += len(fresh)
	for line := range strings.Lines(fresh) {
		if strings.Contains(line, text) {
			n++
		}
	}
	return n
}

func TestHangUpReadsAllKeys(t *testing.T) {
	inKeeperWorld(t, func(w *keeperWorld) {
		token := keygen.NewSecret()
		w.write(3, token)
		w.hangUp()
		if w.certs.count() != 1 || w.token != token {
			t.Errorf("%d reloads, token right: %v", w.certs.count(), w.token == token)
		}
		if n := w.lines("again"); n != 2 {
			t.Errorf("%d lines report it, want 2", n)
		}
		// Each part that fails keeps what it had; the others go on.
		w.certs.fail(errors.New("no such authority"))
		w.write(3, "another-token-1234567890")
		w.hangUp()
		if w.token != "another-token-1234567890" {
			t.Error("the new token was not used")
		}
		if n := w.lines("went on with the old"); n != 1 {
			t.Errorf("%d lines report failures, want 1", n)
		}
	})
}

func TestChangedCertificatesAreNoticed(t *testing.T) {
	inKeeperWorld(t, func(w *keeperWorld) {
		wait := func(d time.Duration, want int, what string) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if w.certs.count() != want {
				t.Errorf("%s: read %d times, want %d", what, w.certs.count(), want)
			}
		}
		wait(time.Hour, 0, "nothing changed")
		w.write(1, "a new certificate")
		wait(keysLookedAtEach, 1, "a changed certificate")
		w.certs.fail(errors.New("key and certificate do not match"))
		w.write(2, "half of a pair")
		wait(keysLookedAtEach, 2, "a changed key")
		wait(time.Hour, 2, "nothing changed since the failure")
		w.certs.fail(nil)
		w.write(1, "the other half of it")
		wait(keysLookedAtEach, 3, "the rest of the change")
		if err := os.Remove(w.files[0]); err != nil {
			t.Fatal(err)
		}
		wait(keysLookedAtEach, 4, "a file that is gone")
		if w.token != "" {
			t.Error("the token was read without SIGHUP")
		}
	})
}

// Kubernetes brings new secrets by a link to another folder; the files are links through it.
func TestSecretsOfKubernetesAreNoticed(t *testing.T) {
	inKeeperWorld(t, func(w *keeperWorld) {
		dir := filepath.Dir(w.files[0])
		link := func(folder string) {
			t.Helper()
			next := filepath.Join(dir, "..next")
			for _, err := range []error{os.Symlink(folder, next), os.Rename(next, filepath.Join(dir, "..data"))} {
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		for i, folder := range []string{"..1", "..2"} {
			if err := os.Mkdir(filepath.Join(dir, folder), 0o700); err != nil {
				t.Fatal(err)
			}
			for _, file := range w.files[:3] {
				if err := os.WriteFile(filepath.Join(dir, folder, filepath.Base(file)), make([]byte, 100+i), 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
		link("..1")
		for _, file := range w.files[:3] {
			for _, err := range []error{os.Remove(file), os.Symlink(filepath.Join("..data", filepath.Base(file)), file)} {
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		time.Sleep(keysLookedAtEach)
		synctest.Wait()
		before := w.certs.count()
		link("..2")
		time.Sleep(keysLookedAtEach)
		synctest.Wait()
		if w.certs.count() != before+1 {
			t.Errorf("read %d times after the link has changed, want once", w.certs.count()-before)
		}
	})
}

// A certificate that changes after an agent has read it, and before it looks for
// changes, is read at the first look.
func TestCertificatesThatChangeDuringTheStartAreNoticed(t *testing.T) {
	dir := testKeys(t, 30, keygen.Node{Member: true, Name: "a"})
	folder := filepath.Join(dir, "a")
	c := agentConfig{keys: keySettings{dir: folder}, sources: map[string]string{}}
	if err := c.loadKeys(); err != nil {
		t.Fatal(err)
	}
	cert := filepath.Join(folder, mtls.CertFile)
	if err := os.WriteFile(cert, []byte("a longer certificate than the one before, or another time"), 0o600); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		certs := &fakeCertificates{expires: time.Now().AddDate(1, 0, 0)}
		log := logrus.New()
		log.SetOutput(io.Discard)
		k := &keyKeeper{log: log, tls: certs, tlsFiles: mtls.Files(folder), seen: c.keys.loaded}
		ctx, cancel := context.WithTimeout(t.Context(), 3*keysLookedAtEach)
		defer cancel()
		k.run(ctx, nil)
		if certs.count() != 1 {
			t.Errorf("read %d times, want 1", certs.count())
		}
	})
}

// SIGHUP to an agent that still reads its settings, which come late through a pipe,
// is not its end, and is obeyed once it is up.
func TestHangUpDuringTheStart(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a.toml")
	if err := syscall.Mkfifo(file, 0o600); err != nil {
		t.Fatal(err)
	}
	addrs := freeAddresses(t, 1)
	p := launch(t, "", "agent", "--config", file, "--api", "127.0.0.1:0")
	var (
		pipe *os.File
		err  error
	)
	eventually(t, "the agent begins to read its settings", func() bool {
		pipe, err = os.OpenFile(file, os.O_WRONLY|syscall.O_NONBLOCK, 0) // fails until somebody reads
		return err == nil
	})
	p.signal(syscall.SIGHUP)
	settings := fmt.Sprintf("name = \"a\"\npeers = [\"a=%s\"]\n", addrs[0])
	for _, err := range []error{
		os.WriteFile(file+".next", []byte(settings+"log-level = \"debug\"\n"), 0o600),
		os.Rename(file+".next", file),
		func() error { _, err := pipe.WriteString(settings); return err }(),
		pipe.Close(),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "it takes the log level that the file has now", func() bool {
		return len(p.exit) > 0 || strings.Contains(p.stderr.String(), "took the new log level")
	})
	p.signal(syscall.SIGTERM)
	p.want(exitOK)
}

// What was read through a pipe at the start cannot be read again, and a pipe that nobody
// writes to does not keep later changes out.
func TestHangUpDoesNotWaitForPipes(t *testing.T) {
	file := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(file, 0o600); err != nil {
		t.Fatal(err)
	}
	var out buffer
	c := &agentConfig{file: file, logLevel: logrus.InfoLevel}
	c.reread = func() (*agentConfig, error) {
		return readSettings(flagsOfAgent(t), func(string) string { return "" }, file, false)
	}
	log := newLogger(c, &out)
	k := &keyKeeper{log: log, settings: c.takeChanges(log, func([]dmutex.Peer) {}), tls: &fakeCertificates{}, tlsFiles: []string{file}, token: file}
	done := make(chan struct{})
	go func() { defer close(done); k.reloadAll() }()
	select {
	case <-done:
	case <-time.After(patience):
		t.Fatalf("it waits; it said %s", out.String())
	}
	if n := strings.Count(out.String(), "not a regular file"); n != 3 {
		t.Errorf("%d of 3 pipes were refused: %s", n, out.String())
	}
}

func TestExpiryIsWarnedOf(t *testing.T) {
	inKeeperWorld(t, func(w *keeperWorld) {
		day := 24 * time.Hour
		wait := func(d time.Duration, want int, what string) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if n := w.lines("expires soon"); n != want {
				t.Errorf("%s: %d warnings, want %d", what, n, want)
			}
		}
		wait(day, 0, "a year left")
		w.certs.expireAt(time.Now().Add(15 * day))
		wait(day-time.Hour, 0, "more than two weeks left")
		wait(3*day, 3, "three days of the last two weeks")
		w.certs.expireAt(time.Now().AddDate(1, 0, 0))
		w.hangUp()
		wait(2*day, 0, "renewed")
	})
}

func TestNothingToReadAgain(t *testing.T) {
	var out bytes.Buffer
	log := logrus.New()
	log.SetOutput(&out)
	(&keyKeeper{log: log}).reloadAll()
	if !strings.Contains(out.String(), "no files of keys") {
		t.Errorf("said %q", out.String())
	}
}
