package main

import (
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"
)

func trafficTable(idle, values, standby, leader float64) *table {
	var t table
	for _, c := range []*trafficCase{
		{column: titleDmutex, activity: activityIdle, rates: []float64{0, idle, idle}},
		{column: titleDmutex, activity: activityValues, rates: []float64{0, values, values}},
		{column: titleDmutex, activity: activityElection, rates: []float64{leader, standby - 1, standby + 1}},
		{column: titleDefaultTTL, activity: activityElection, rates: []float64{2000, 1000}},
	} {
		t.add(titleTraffic, c.column, c.figures()...)
	}
	return &t
}

func TestTooMuchTrafficFailsTheRun(t *testing.T) {
	if err := checkTraffic(trafficTable(1000, 1100, maxStandbyTraffic, maxLeaderTraffic)); err != nil {
		t.Errorf("at the limits: %v", err)
	}
	for label, tab := range map[string]*table{
		labelValues:  trafficTable(1000, 1101, maxStandbyTraffic, maxLeaderTraffic),
		labelStandby: trafficTable(1000, 1100, maxStandbyTraffic+1, maxLeaderTraffic),
		labelLeader:  trafficTable(1000, 1100, maxStandbyTraffic, maxLeaderTraffic+1),
	} {
		if err := checkTraffic(tab); err == nil || !strings.HasPrefix(err.Error(), label) {
			t.Errorf("got %v, want an error about %s", err, label)
		}
	}
}

func TestMonthlyTrafficIsThatOfTheDefaultTTL(t *testing.T) {
	const want = "| traffic | per month |\n|---|--:|\n| a standby | 2.6 GB |\n| the leader | 5.2 GB |\n"
	if got := monthlyTraffic(trafficTable(1, 2, 3, 4)); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// This process has both ends of the connection, and the meter omits the accepting end.
func TestMeterCountsDataAndHeaders(t *testing.T) {
	if missing("ss") != "" {
		t.Skip("ss is not on PATH: install iproute2")
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		if conn, err := ln.Accept(); err == nil {
			io.Copy(conn, conn)
			conn.Close()
		}
	}()
	conn, err := net.DialTimeout("tcp", ln.Addr().String(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	const exchanges, size = 100, 10
	for range exchanges {
		conn.Write(make([]byte, size))
		io.ReadFull(conn, make([]byte, size))
	}
	sockets, err := meter{uncounted: []string{ln.Addr().String()}}.read(t.Context(), []int{os.Getpid()})
	got := sockets[socket{os.Getpid(), conn.LocalAddr().String(), ln.Addr().String()}]
	// Each segment may have an acknowledgment of its own, and the handshake has three segments.
	least := 2 * exchanges * (size + segmentHeaders)
	most := least + (2*exchanges+3)*segmentHeaders
	if err != nil || len(sockets) != 1 || got < least || got > most {
		t.Errorf("got %v and the error %v, want one socket with %d to %d bytes", sockets, err, least, most)
	}
}
