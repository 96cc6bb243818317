package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	// outageStep is the difference between the lengths of the outages.
	outageStep = 250 * time.Millisecond
	// outagePhases is the number of holders for each length. Their outages begin at different times
	// between two renewals.
	outagePhases = 8
)

// measureOutages measures all systems concurrently, because they mostly wait.
func measureOutages(ctx context.Context, set []*cluster, t *table) error {
	ctx, cancel := context.WithTimeout(ctx, 2*patience)
	defer cancel()
	survived := make([]float64, len(set))
	err := together(ctx, len(set), func(ctx context.Context, i int) error {
		p, err := set[i].startClients(ctx, roleOutage, set[i].ttl)
		if err != nil {
			return err
		}
		if err := p.wait(); err != nil {
			return err
		}
		survived[i], err = strconv.ParseFloat(p.line, 64)
		return err
	})
	for i, c := range set {
		t.add(localhost, c.title, figure{"outage survived", survived[i], showSeconds})
	}
	return err
}

func runOutages(ctx context.Context, s system, v view) error {
	longest, err := longestOutage(ctx, v.ttl, func(ctx context.Context, after, length time.Duration) (bool, error) {
		return survives(ctx, s, v, after, length)
	})
	if err == nil {
		fmt.Fprintln(os.Stdout, longest.Seconds())
	}
	return err
}

// An outageTrial reports whether a new holder survives an outage that begins after a delay.
type outageTrial func(ctx context.Context, after, length time.Duration) (bool, error)

// longestOutage returns the longest outage below ttl that all holders survive. It uses a binary
// search, because trying all lengths at once would overload a small machine.
func longestOutage(ctx context.Context, ttl time.Duration, try outageTrial) (time.Duration, error) {
	var survived time.Duration
	for lost := ttl; lost-survived > outageStep; {
		length := ((survived + lost) / 2).Truncate(outageStep)
		kept := make([]bool, outagePhases)
		err := together(ctx, len(kept), func(ctx context.Context, i int) (err error) {
			kept[i], err = try(ctx, renewal+time.Duration(i)*renewal/outagePhases, length)
			return err
		})
		switch {
		case err != nil:
			return 0, err
		case slices.Contains(kept, false):
			lost = length
		default:
			survived = length
		}
	}
	return survived, nil
}

// survives is an outageTrial with a client that reaches the servers through a link of its own.
func survives(ctx context.Context, s system, v view, after, length time.Duration) (_ bool, err error) {
	var l link
	if v.addrs, err = l.connect(ctx, v.addrs); err != nil {
		return false, err
	}
	lock, err := s.dial(ctx, v)
	if err != nil {
		return false, err
	}
	h, err := lock(ctx, newName())
	if err != nil {
		return false, err
	}
	time.AfterFunc(after, func() { l.stall(length) })
	// A lock that is no longer renewed expires within a TTL, and etcd needs a second to notice that.
	holding, cancel := context.WithTimeout(ctx, after+v.ttl+time.Second)
	defer cancel()
	h.keep(holding, v.ttl)
	return h.unlock() == nil, ctx.Err()
}

// A link carries all connections of one client.
type link struct {
	resume atomic.Int64 // The end of the latest outage, in nanoseconds since the Unix epoch.
}

// connect starts a proxy for each server, and returns the addresses of the proxies.
func (l *link) connect(ctx context.Context, servers []string) (proxies []string, _ error) {
	for _, server := range servers {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		go forward(ctx, ln, server, func(in, out net.Conn) {
			go l.copy(in, out)
			l.copy(out, in)
		})
		proxies = append(proxies, ln.Addr().String())
	}
	return proxies, nil
}

// stall holds back all data in both directions for the next d, including that of new connections.
func (l *link) stall(d time.Duration) { l.resume.Store(time.Now().Add(d).UnixNano()) }

func (l *link) copy(to io.WriteCloser, from io.Reader) {
	defer to.Close()
	buf := make([]byte, 4<<10)
	for {
		n, err := from.Read(buf)
		time.Sleep(time.Until(time.Unix(0, l.resume.Load())))
		_, _ = to.Write(buf[:n]) // The opposite copy notices a broken connection and ends this one.
		if err != nil {
			return
		}
	}
}
