package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"time"
)

// scriptedRecord is behind a command. That gets the fencing token, and has to refuse late writers itself.
type scriptedRecord struct {
	*service
	command string
}

func (r *scriptedRecord) read(ctx context.Context) (now state, err error) {
	out, err := r.run(ctx, 0, "list", r.Name, r.kind())
	if err != nil {
		return now, err
	}
	for word := range strings.FieldsSeq(string(out)) {
		addr, err := netip.ParseAddr(word)
		if err != nil || addr.Is4() != r.Addresses[0].Is4() {
			return now, fmt.Errorf("list must print only this record's addresses, not %.80q", word)
		}
		now.addrs = append(now.addrs, addr)
	}
	return now, nil
}

func (r *scriptedRecord) write(ctx context.Context, _ state, c change, token uint64) error {
	_, err := r.run(ctx, token, string(c.action), r.Name, r.kind(), c.addr.String())
	return err
}

func (r *scriptedRecord) run(ctx context.Context, token uint64, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-c", r.command + ` "$@"`, "sh"}, args...)...)
	cmd.Env, cmd.Stderr, cmd.WaitDelay = append(os.Environ(), fmt.Sprint("DMUTEX_TOKEN=", token)), os.Stderr, time.Second
	killWithChildren(cmd)
	out, err := cmd.Output()
	if errors.Is(err, exec.ErrWaitDelay) { // status 0, and a child in the background still has its output
		return out, nil
	}
	return out, err
}
