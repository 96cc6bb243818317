package node

import (
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestMain(m *testing.M) {
	testsize.CollectRarely()
	m.Run()
}
