package access

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// prepare runs a script in a new directory, and returns that directory.
func prepare(t *testing.T, script string) string {
	t.Helper()
	if strings.Contains(script, "chown") && os.Geteuid() != 0 {
		t.Skip("only root can give a file to another user")
	}
	dir, err := os.MkdirTemp("/tmp", "socket") //nolint:usetesting // The path of t.TempDir may be too long.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return dir
}

func listing(dir string) (text string) {
	_ = filepath.Walk(dir, func(path string, info fs.FileInfo, _ error) error {
		text += fmt.Sprintln(path, info.Mode(), info.Size())
		return nil
	})
	return text
}

func TestParseEndpoints(t *testing.T) {
	for list, want := range map[string]string{
		"/a/b":                         "/a/b <nil>",
		"h:1, /a/../b":                 "/b,h:1 <nil>",
		":1":                           ":1 <nil>",
		"/a,/b":                        "is invalid",
		"h:1,h:2":                      "is invalid",
		"/a,":                          "is invalid",
		"./a":                          "is invalid",
		"http://h:1":                   "is invalid",
		"/" + strings.Repeat("a", 100): "aaa is too long",
	} {
		if got := fmt.Sprintln(ParseEndpoints(list)); !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", list, got, want)
		}
	}
}

func TestSocketHasItsModeAndItsUserAndOutlivesItsListener(t *testing.T) {
	path := prepare(t, "") + "/new/s"
	for range 2 {
		l, err := ListenSocket(path)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := ListenSocket(path); !errors.Is(err, errInUse) {
			t.Errorf("a second listener gets %v, want %v", err, errInUse)
		}
		caller, err := DialSocket(t.Context(), path)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := l.Accept()
		if err != nil || conn.(*Conn).UID != os.Geteuid() {
			t.Fatalf("got %+v, %v; want a connection of this user", conn, err)
		}
		err = errors.Join(caller.Close(), conn.Close(), l.Close())
		if file, _ := os.Lstat(path); err != nil || file.Mode() != fs.ModeSocket|0o660 {
			t.Errorf("after Close: mode %v, error %v", file.Mode(), err)
		}
	}
	if _, err := DialSocket(t.Context(), path); !strings.Contains(fmt.Sprint(err), `its setting "api"`) {
		t.Errorf("got %v, want advice about the setting", err)
	}
}

func TestBadPathIsNamedAndLeftAlone(t *testing.T) {
	for _, test := range []struct {
		name, script, named string
		callerRefuses       bool
	}{
		{"a file in its place", "mkdir d; echo text >d/s", "d/s", false},
		{"a directory in its place", "mkdir -p d/s", "d/s", false},
		{"a link in its place", "mkdir d; ln -s other d/s", "d/s", false},
		{"a file in the draft's place", "mkdir d; echo text >d/s~", "d/s~", false},
		{"a link in the lock's place", "mkdir d; ln -s other d/s.lock", "d/s.lock", false},
		{"a loop of links", "ln -s d d", "d", false},
		{"another user's directory", "mkdir d; chown 1234 d", "d", false},
		{"another group's directory", "mkdir -m 775 d; chown :1234 d", "d", false},
		{"another user's parent", "mkdir -p p/d; ln -s p/d d; chown 1234 p", "p", false},
		{"a public directory", "mkdir -m 777 d; touch d/s.lock", "d", true},
		{"an empty public directory", "mkdir -m 777 d", "d", true},
		{"a new directory in a public one", "chmod 777 .", "", false},
		{"a public parent", "mkdir -m 777 p; mkdir p/d; ln -s p/d d", "p", true},
		{"a planted directory", "mkdir -m 1777 p; mkdir p/d; chown 1234 p/d; ln -s p/d d", "p/d", true},
		{"a planted link", "mkdir -m 1777 p; mkdir e; ln -s ../e p/l; chown -h 1234 p/l; ln -s p/l d", "p/l", true},
		{"a planted name before two dots", "mkdir -m 1777 p; mkdir e p/x; chown 1234 p/x; ln -s p/x/../../e d", "p/x", true},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := prepare(t, test.script)
			before := listing(dir)
			_, err := ListenSocket(dir + "/d/s")
			if _, cause, _ := strings.Cut(fmt.Sprint(err), ": "); !strings.Contains(cause, filepath.Join(dir, test.named)) {
				t.Errorf("got %v, want an error that names %s", err, test.named)
			}
			if after := listing(dir); after != before {
				t.Errorf("the files have changed from\n%sto\n%s", before, after)
			}
			if !test.callerRefuses {
				return
			}
			impostor, err := net.Listen("unix", dir+"/d/s")
			if err != nil {
				t.Fatal(err)
			}
			defer impostor.Close()
			if _, err := DialSocket(t.Context(), dir+"/d/s"); !strings.Contains(fmt.Sprint(err), "could pose as the agent") {
				t.Errorf("a caller gets %v, want a refusal", err)
			}
		})
	}
}

func TestSocketOfAnotherProgramIsNotReplaced(t *testing.T) {
	path := prepare(t, "") + "/s"
	other, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if _, err := ListenSocket(path); !errors.Is(err, errInUse) {
		t.Errorf("got %v, want %v", err, errInUse)
	}
}

func TestCallerWaitsForRoomInTheBacklog(t *testing.T) {
	path := prepare(t, "") + "/s"
	l, err := ListenSocket(path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for err == nil {
		var conn net.Conn
		if conn, err = net.Dial("unix", path); err == nil {
			_ = conn.Close() // It stays in the backlog.
		}
	}
	defer time.AfterFunc(firstBacklogPause, func() { _, _ = l.Accept() }).Stop()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, err := DialSocket(ctx, path)
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.Close()
}
