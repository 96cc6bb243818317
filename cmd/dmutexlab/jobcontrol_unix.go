//go:build unix

package main

import (
	"errors"
	"io"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

// detach makes cmd start in a new session, so signals to this process group do not reach it.
func detach(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} }

// fromForeground returns a reader of in that waits while this process is a background job. A plain
// read from the terminal would suspend the whole job, including the agents.
func fromForeground(in io.Reader) io.Reader {
	signal.Ignore(syscall.SIGTTIN) // Such a read now fails with EIO.
	return foregroundReader{in}
}

type foregroundReader struct{ in io.Reader }

func (r foregroundReader) Read(p []byte) (int, error) {
	const pause = 500 * time.Millisecond // No signal reliably announces a return to the foreground.
	for {
		if n, err := r.in.Read(p); !errors.Is(err, syscall.EIO) {
			return n, err
		}
		time.Sleep(pause)
	}
}
