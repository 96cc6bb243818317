package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// execRecord is a record that an external command reads and changes. The command receives the
// fencing token in DMUTEX_TOKEN, and must refuse late writes itself.
type execRecord struct {
	service *service
	command string
}

func (r *execRecord) read(ctx context.Context) (current recordContents, err error) {
	out, err := r.run(ctx, 0, "list", r.service.Name, r.service.recordType())
	if err != nil {
		return current, err
	}
	for word := range strings.FieldsSeq(string(out)) {
		addr, err := netip.ParseAddr(word)
		if err != nil || addr.Is4() != r.service.Addresses[0].Is4() {
			return current, fmt.Errorf("list must print only this record's addresses, not %.80q", word)
		}
		current.addrs = append(current.addrs, addr)
	}
	return current, nil
}

func (r *execRecord) write(ctx context.Context, _ recordContents, c change, token uint64) error {
	_, err := r.run(ctx, token, string(c.action), r.service.Name, r.service.recordType(), c.addr.String())
	return err
}

// run runs the command with the given arguments, and returns its standard output.
func (r *execRecord) run(ctx context.Context, token uint64, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-c", r.command + ` "$@"`, "sh"}, args...)...)
	isSecret := func(variable string) bool { return strings.HasPrefix(variable, secretVariable+"=") }
	cmd.Env = append(slices.DeleteFunc(os.Environ(), isSecret), fmt.Sprint("DMUTEX_TOKEN=", token))
	cmd.Stderr = os.Stderr
	cmd.WaitDelay = time.Second
	killWithChildren(cmd)
	out, err := cmd.Output()
	if errors.Is(err, exec.ErrWaitDelay) {
		// The command succeeded, but a background child still holds its standard output open.
		return out, nil
	}
	return out, err
}
