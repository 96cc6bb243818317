package runner

import (
	"os"
	"syscall"
	"testing"
)

func TestIsDescendant(t *testing.T) {
	parents := map[int]int{10: 1, 11: 10, 12: 11, 20: 1, 30: 31, 31: 30, 40: 41}
	for pid, want := range map[int]bool{11: true, 12: true, 10: false, 20: false, 30: false, 40: false, 99: false} {
		if got := isDescendant(pid, 10, parents); got != want {
			t.Errorf("%d below 10: %v, want %v", pid, got, want)
		}
	}
}

func TestStatOfThisProcess(t *testing.T) {
	self, err := readStat(os.Getpid())
	if err != nil || self.pid != os.Getpid() || self.ppid != os.Getppid() || self.pgrp != syscall.Getpgrp() || !self.running() || self.start == 0 {
		t.Errorf("this process is %+v, %v", self, err)
	}
}
