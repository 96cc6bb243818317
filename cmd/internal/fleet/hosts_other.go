//go:build !linux

package fleet

import (
	"errors"

	"github.com/treequorum/dmutex/cmd/internal/chaos"
)

func newHosts(*Config) (network, error) {
	return nil, errors.New("hosts in network namespaces need Linux")
}

// Target needs Linux: its signals, and what /proc says of processes.
func (f *Fleet) Target() (chaos.Target, error) {
	return nil, errors.New("it runs on Linux only; package cmd/internal/chaos runs everywhere")
}
