//go:build acceptance && linux

package acceptance

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/fleet"
)

// doors is three members with a door for Redis clients each.
type doors struct {
	*cluster
	addrs map[string]string
	redis *fleet.Process // answers at all addresses instead, see -real-redis
}

// Each door has a loopback address of its own, so that nobody takes its port while it is down.
const doorPort = "16379"

func doorHost() string { return fmt.Sprintf("127.%d.%d.%d", 1+rand.N(250), rand.N(250), 1+rand.N(250)) }

func startDoors(t testing.TB, network fleet.Network, ttl time.Duration, flags ...string) *doors {
	t.Helper()
	d, state := &doors{addrs: map[string]string{}}, t.TempDir()
	for _, name := range fleet.Names(3) {
		d.addrs[name] = net.JoinHostPort(doorHost(), doorPort)
	}
	d.cluster = start(t, fleet.Config{Members: fleet.Names(3), Network: network, Flags: func(name string) []string {
		return append([]string{"--redis", d.addrs[name], "--ttl", ttl.String(), "--state", filepath.Join(state, name)}, flags...)
	}})
	return d
}

// orRedis puts one redis-server with 2 GB of memory in the place of all doors, if -real-redis says so.
func (d *doors) orRedis(flags ...string) *doors {
	if *realRedis {
		host := doorHost()
		line := []string{"--as=2000000000", "redis-server", "--bind", host, "--port", doorPort, "--save", "", "--dir", d.t.TempDir()}
		d.redis = d.daemon("redis-server", exec.Command("prlimit", append(line, flags...)...))
		for name := range d.addrs {
			d.addrs[name] = net.JoinHostPort(host, doorPort)
		}
		waitFor(d.t, "redis-server", func() bool { c, err := d.connect("n1"); return err == nil && c.Close() == nil })
	}
	return d
}

func (d *doors) pid(name string) int {
	if d.redis != nil {
		return d.redis.PID()
	}
	agent, err := d.Agent(name)
	d.must(err)
	return agent.PID()
}

// peakMB is the most memory that a server has had so far, or 0 if it is dead.
func (d *doors) peakMB(name string) (mb int) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", d.pid(name)))
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	_, _ = fmt.Sscan(peak, &mb)
	return mb >> 10
}

type redisConn struct {
	net.Conn
	t testing.TB
}

func (d *doors) connect(name string) (redisConn, error) {
	conn, err := net.Dial("tcp", d.addrs[name])
	return redisConn{conn, d.t}, err
}

func (d *doors) dial(name string) redisConn {
	c, err := d.connect(name)
	d.must(err)
	d.t.Cleanup(func() { _ = c.Close() })
	return c
}

func (c redisConn) do(words ...any) string {
	text := fmt.Sprintf("*%d\r\n", len(words))
	for _, word := range words {
		text += fmt.Sprintf("$%d\r\n%v\r\n", len(fmt.Sprint(word)), word)
	}
	return c.send(text, 2*ttl)
}

// send returns the first line of the reply, or "no reply" and why. Replies must be short enough to come in one piece.
func (c redisConn) send(text string, wait time.Duration) string {
	_ = c.SetDeadline(time.Now().Add(wait))
	_, _ = io.WriteString(c, text)
	line, err := bufio.NewReader(c).ReadString('\n')
	if err != nil {
		return "no reply: " + err.Error()
	}
	return strings.TrimSpace(line)
}

// says expects a reply that begins with want.
func (c redisConn) says(command, want string) {
	c.t.Helper()
	got := c.send(command+"\r\n", 2*ttl)
	expect(c.t, strings.HasPrefix(got, want), "%q: %s, want %s", command, got, want)
}

func (c redisConn) count() int {
	n, err := strconv.Atoi(c.do("DBSIZE")[1:])
	if err != nil {
		c.t.Fatal(err)
	}
	return n
}
