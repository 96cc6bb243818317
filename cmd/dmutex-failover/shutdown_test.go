package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

func TestShutdownEndsAlthoughTheWorkHangs(t *testing.T) {
	for _, holdsLock := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			node := dmutextest.NewMemory(t, dmutextest.Options{}).Node("n01")
			if holdsLock {
				if _, err := node.Mutex("dns").Lock(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			began := time.Now()
			err := shutDown(node, make(chan error))
			if took := time.Since(began); err == nil || took != stopTimeout {
				t.Errorf("with a lock: %v: got %v after %v, want an error after %v", holdsLock, err, took, stopTimeout)
			}
		})
	}
}
