package runner

import (
	"errors"
	"os"
)

// These are the errors of [Join].
var (
	ErrNotNested     = errors.New("this process does not run under the command of that supervisor")
	ErrCommandExited = errors.New("the enclosing command has exited")
)

// nestedKind says what a nested command is to the enclosing one, once that has exited.
type nestedKind int

const (
	nestedWork nestedKind = iota
	nestedDaemon
)

// Join lets this process work under the lease of an enclosing call of [Run]. The arguments identify
// the process that made that call, as in [Processes.Alive].
//
// After Join has returned nil, that supervisor terminates this process together with its command.
// On Linux, it also keeps the lease until this process has exited, even if its command exits first.
func Join(supervisor int, start uint64) error {
	isOurs := func() bool {
		return Processes{}.StartTime(supervisor) == start && hasAncestor(os.Getpid(), supervisor)
	}
	if !isOurs() {
		return ErrNotNested
	}
	if err := joinNesting(supervisor); err != nil || isOurs() {
		return err
	}
	return ErrCommandExited // The supervisor has exited too.
}
