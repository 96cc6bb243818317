//go:build !linux

package fleet

import (
	"context"
	"errors"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
)

var errNeedsLinux = errors.New("pausing and measuring agents requires Linux")

// Stop fails, because it is only implemented on Linux.
func (*Fleet) Stop(string) error { return errNeedsLinux }

// Continue fails, because it is only implemented on Linux.
func (*Fleet) Continue(string) error { return errNeedsLinux }

// Usage fails, because it is only implemented on Linux.
func (*Fleet) Usage(context.Context, string) (chaos.Usage, error) {
	return chaos.Usage{}, errNeedsLinux
}
