package runner

import (
	"debug/elf"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestFindNamesWhatIsMissing(t *testing.T) {
	skipOnMacOS(t, "the check of interpreters")
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("PATH", "/usr/bin:/bin")
	write := func(name, text string, mode os.FileMode) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), mode); err != nil {
			t.Fatal(err)
		}
	}
	write("plain", "exit 5\n", 0o755)
	write("data", "no program", 0o644)
	write("script", "#! /bin/sh -e\n", 0o755)
	write("by-env", "#!/usr/bin/env sh\n", 0o755)
	write("no-interpreter", "#!/no/such/interpreter -x\n", 0o755)
	write("not-for-env", "#!/usr/bin/env no-such-language\n", 0o755)
	write("from-windows", "#!/bin/sh\r\necho hello\r\n", 0o755)
	write("no-loader", withoutLoader(t), 0o755)
	for _, test := range []struct {
		name   string
		status int
		want   string // A part of the message.
	}{
		{"sh", 0, ""},
		{"/bin/sh", 0, ""},
		{"./plain", 0, ""},
		{"./script", 0, ""},
		{"./by-env", 0, ""},
		{"no-such-command", 127, `"no-such-command" was not found in PATH, which is /usr/bin:/bin`},
		{"./none", 127, `"./none" was not found in ` + dir},
		{"/no/such/command", 127, `"/no/such/command" was not found`},
		{"echo hello", 127, "sh -c"},
		{"./data", 126, `"./data" cannot be executed: permission denied`},
		{dir, 126, "is a directory"},
		{"./no-interpreter", 127, `it needs "/no/such/interpreter": no such file`},
		{"./not-for-env", 127, `it needs "no-such-language": executable file not found in $PATH`},
		{"./from-windows", 127, `it needs "/bin/sh\r"`},
		{"./no-loader", 127, `it needs "/no`},
	} {
		_, status, err := Find(test.name)
		if status != test.status || (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: got status %d and %v, want %d and %q", test.name, status, err, test.status, test.want)
		}
	}
	t.Setenv("PATH", "")
	if _, _, err := Find("sh"); err == nil || !strings.HasSuffix(err.Error(), "PATH, which is empty") {
		t.Errorf("without PATH: got %v", err)
	}
}

// withoutLoader returns a program whose dynamic loader is missing, like one that was built for
// another C library.
func withoutLoader(t *testing.T) string {
	t.Helper()
	path, err := exec.LookPath("sh")
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	binary, err := elf.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = binary.Close() }()
	for _, part := range binary.Progs {
		if part.Type == elf.PT_INTERP {
			loader, _ := io.ReadAll(part.Open())
			return strings.Replace(string(text), string(loader), "/no"+string(loader[3:]), 1)
		}
	}
	t.Skip("sh needs no loader here")
	return ""
}
