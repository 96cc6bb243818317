package main

import (
	"testing"
	"time"
)

func TestLossyNetworkDelaysAndDrops(t *testing.T) {
	const roundTrip, retransmission = 40 * time.Millisecond, 200 * time.Millisecond
	n, err := newLossyNetwork()
	if err != nil {
		t.Skip("needs root and a TUN device: ", err)
	}
	near, far, err := n.connect(roundTrip)
	if err != nil {
		t.Fatal(err)
	}
	for percent, want := range map[int64]time.Duration{0: roundTrip / 2, 100: retransmission} {
		n.lossPercent.Store(percent)
		start := time.Now()
		restore := time.AfterFunc(retransmission, func() { n.lossPercent.Store(0) })
		_, _ = near.Write([]byte{1})
		if _, err := far.Read(make([]byte, 1)); err != nil || time.Since(start) < want {
			t.Errorf("loss of %d %%: got %v after %v, want a byte after at least %v", percent, err, time.Since(start), want)
		}
		restore.Stop()
	}
}
