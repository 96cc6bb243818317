//go:build unix

package main

import (
	"context"
	"io"
	"os"
	"syscall"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestMain(m *testing.M) {
	stall.FindUtilities()
	testsize.CollectRarely()
	os.Exit(m.Run())
}

func script(t *testing.T, text string) record {
	t.Chdir(t.TempDir())
	writeFiles(t, ".", map[string]string{"script": text})
	return &execRecord{testService("www.example.com", server(1)), "sh script"}
}

func TestExecPassesArgumentsAndToken(t *testing.T) {
	t.Setenv(secretVariable, "the command must not see this")
	r := script(t, `echo "$* $DMUTEX_TOKEN$DMUTEX_SECRET" >>calls; echo 192.0.2.1; echo 192.0.2.2`)
	previous := wantContents(t, r, 0, 0, server(1), server(2))
	must(t, r.write(t.Context(), previous, change{action: remove, addr: server(1)}, 7))
	must(t, r.write(t.Context(), previous, change{action: add, addr: server(3)}, 8))
	want := "list www.example.com A 0\nremove www.example.com A 192.0.2.1 7\nadd www.example.com A 192.0.2.3 8\n"
	if got, _ := os.ReadFile("calls"); string(got) != want {
		t.Errorf("the calls are %q, want %q", got, want)
	}
}

func TestExecReportsInvalidOutputAndFailures(t *testing.T) {
	for text, want := range map[string]string{"echo done": `not "done"`, "echo ::1": `not "::1"`, "echo 192.0.2.1; exit 3": "status 3"} {
		_, err := script(t, text).read(t.Context())
		wantError(t, err, want)
	}
	wantError(t, script(t, "exit 3").write(t.Context(), recordContents{}, change{action: remove, addr: server(1)}, 1), "status 3")
}

func TestExecMayLeaveAChildBehind(t *testing.T) {
	testsize.SkipUnlessFull(t)
	must(t, script(t, "sleep 3 2>&- &").write(t.Context(), recordContents{}, change{action: remove, addr: server(1)}, 1))
}

func TestExecKillsChildrenWhenTheLeaseEnds(t *testing.T) {
	r := script(t, "(sleep 20; echo late) >pipe & wait")
	must(t, syscall.Mkfifo("pipe", 0o600))
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- r.write(ctx, recordContents{}, change{action: remove, addr: server(1)}, 1) }()
	pipe, err := os.Open("pipe") // This blocks until the child has opened the pipe.
	cancel()
	must(t, err)
	defer pipe.Close()
	wantError(t, <-ended, "killed")
	if output, _ := io.ReadAll(pipe); len(output) > 0 {
		t.Errorf("the child survived and wrote %q", output)
	}
}
