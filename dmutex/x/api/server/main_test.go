package server

import (
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestMain(m *testing.M) {
	testsize.CollectRarely()
	testsize.UseOneProcessor()
	m.Run()
}
