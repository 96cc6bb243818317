//go:build !linux

package systemd

import "errors"

// inbox is never created, because systemd runs only on Linux.
type inbox struct {
	address  string
	messages chan string
}

func listen() (*inbox, error) { return nil, errors.ErrUnsupported }

func (*inbox) close() {}
