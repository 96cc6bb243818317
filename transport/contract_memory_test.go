package transport_test

import (
	"testing"
	"time"

	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/lab/memnet"
)

func TestContractInMemory(t *testing.T) {
	transport.RunContractInMemory(t, func() func(string) transport.Transport {
		return memnet.New(func(string, string) []time.Time { return []time.Time{time.Now().Add(time.Millisecond)} }).Join
	})
}
