package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// segmentHeaders is the size of the headers of IPv4 and TCP, with the timestamps that Linux sends.
const segmentHeaders = 20 + 20 + 12

// A socket is one end of a TCP connection.
type socket struct {
	pid           int
	local, remote string
}

// A meter measures the traffic of processes with the counters that the kernel has for each socket.
// Those counters disappear when the socket is closed.
type meter struct {
	// uncounted has the local addresses whose sockets are omitted.
	uncounted []string
	// lastingOnly omits the connections that open or close during a measurement. Otherwise such a
	// connection is an error.
	lastingOnly bool
}

// rates returns the IP bytes per second that each process sends and receives during the next d.
func (m meter) rates(ctx context.Context, pids []int, d time.Duration) ([]float64, error) {
	before, err := m.read(ctx, pids)
	if err != nil {
		return nil, err
	}
	start := time.Now()
	if err := sleep(ctx, d); err != nil {
		return nil, err
	}
	after, err := m.read(ctx, pids)
	if err != nil {
		return nil, err
	}
	seconds := time.Since(start).Seconds()
	rates := make([]float64, len(pids))
	lasting := 0
	for s, bytes := range after {
		if old, ok := before[s]; ok {
			rates[slices.Index(pids, s.pid)] += float64(bytes-old) / seconds
			lasting++
		}
	}
	if changed := lasting < max(len(before), len(after)); changed && !m.lastingOnly {
		return nil, errors.New("a connection was opened or closed during the measurement")
	}
	if i := slices.Index(rates, 0); i >= 0 {
		return nil, fmt.Errorf("ss shows no traffic of process %d", pids[i])
	}
	return rates, nil
}

// read returns the IP bytes that each socket of the processes has sent and received. The counters
// include retransmissions, acknowledgments and the probes of TCP's keep-alive.
func (m meter) read(ctx context.Context, pids []int) (map[socket]int, error) {
	ss := command(ctx, "ss", "--tcp", "--info", "--processes", "--numeric", "--no-header", "--oneline",
		"state", "established")
	out, err := output(ss)
	if err != nil {
		return nil, err
	}
	counter := regexp.MustCompile(`\b(pid|bytes_sent|bytes_received|segs_out|segs_in)[:=](\d+)`)
	sockets := make(map[socket]int)
	for line := range strings.Lines(out) {
		fields := strings.Fields(line) // The lengths of two queues precede the addresses.
		if len(fields) < 4 {
			return nil, fmt.Errorf("ss has printed the unexpected line %q", line)
		}
		n := make(map[string]int) // ss omits a counter that is zero.
		for _, match := range counter.FindAllStringSubmatch(line, -1) {
			n[match[1]], _ = strconv.Atoi(match[2]) // The pattern matches only digits.
		}
		s := socket{n["pid"], fields[2], fields[3]}
		if slices.Contains(pids, s.pid) && !slices.Contains(m.uncounted, s.local) {
			sockets[s] = n["bytes_sent"] + n["bytes_received"] + segmentHeaders*(n["segs_out"]+n["segs_in"])
		}
	}
	return sockets, nil
}
