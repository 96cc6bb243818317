//go:build !linux

package main

import (
	"errors"
	"net"
	"sync/atomic"
	"time"
)

type lossyNetwork struct{ lossPercent, jitterMS atomic.Int64 }

func newLossyNetwork() (*lossyNetwork, error) { return nil, errors.ErrUnsupported }

func (*lossyNetwork) connect(time.Duration) (near, far net.Conn, _ error) {
	return nil, nil, errors.ErrUnsupported
}
