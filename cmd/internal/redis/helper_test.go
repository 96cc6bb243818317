package redis

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus/hooks/test"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

const (
	leaseTTL  = 3 * time.Second
	roundTrip = 10 * time.Millisecond
)

// cluster is members with a door each, in virtual time.
type cluster struct {
	*dmutextest.Cluster
	t        *testing.T
	began    time.Time
	doors    map[*dmutex.Node]*Server
	log      test.Hook
	password string
}

func inCluster(t *testing.T, members int, f func(c *cluster)) {
	t.Helper()
	state := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, began: time.Now(), doors: map[*dmutex.Node]*Server{}}
		c.Cluster = dmutextest.NewMemory(t, dmutextest.Options{Nodes: members, Config: func(name string) dmutex.Config {
			cfg := dmutex.DefaultLANConfig()
			if cfg.LeaseTTL = leaseTTL; strings.Contains(t.Name(), "Restart") { // files are slow
				cfg.StateDir = state + "/" + name
			}
			return cfg
		}})
		c.Links().SetAll(func(string, string) dmutextest.Link { return dmutextest.Link{Delay: roundTrip / 2} })
		time.Sleep(2 * leaseTTL) // until the nodes know the delay
		f(c)
	})
}

func (c *cluster) door(name string) *Server {
	node := c.Node(name)
	if c.doors[node] == nil {
		log, _ := test.NewNullLogger()
		log.AddHook(&c.log)
		c.doors[node] = NewServer(c.t.Context(), Config{
			Node: node, TTL: leaseTTL, Drift: 0.1, Machine: name, Log: log,
			Clock: func() time.Duration { return time.Since(c.began) }, Password: func() string { return c.password },
		})
	}
	return c.doors[node]
}

// conn is a client's connection.
type conn struct {
	net.Conn
	t testing.TB
	r *bufio.Reader
}

type from struct {
	net.Conn
	ip string
}

func (f from) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(f.ip), Port: 50000} }

func (c *cluster) dial(name string) *conn { return c.dialFrom(name, "127.0.0.1") }

func (c *cluster) dialFrom(name, ip string) *conn {
	near, far := net.Pipe()
	go c.door(name).serve(c.t.Context(), from{far, ip}, 1, false)
	return &conn{near, c.t, bufio.NewReader(near)}
}

// do sends a command, whose words may be in double quotes, and returns the reply in one line.
func (c *conn) do(command string) string {
	var words []string
	for i, part := range strings.Split(command, `"`) {
		if i%2 == 1 {
			words = append(words, part)
		} else {
			words = append(words, strings.Fields(part)...)
		}
	}
	text := fmt.Appendf(nil, "*%d\r\n", len(words))
	for _, word := range words {
		text = fmt.Appendf(text, "$%d\r\n%s\r\n", len(word), word)
	}
	c.Write(text)
	return c.reply()
}

func (c *conn) reply() string {
	line, err := c.r.ReadString('\n')
	if err != nil {
		return "closed"
	}
	line = strings.TrimSuffix(line, "\r\n")
	switch n, _ := strconv.Atoi(line[1:]); {
	case line == "$-1":
		return "nil"
	case line[0] == '$':
		text := make([]byte, n+2)
		io.ReadFull(c.r, text)
		return "'" + string(text[:n]) + "'"
	case line[0] == '*' || line[0] == '%':
		for range n << oneIf(line[0] == '%') {
			line += " " + c.reply()
		}
	}
	return line
}

// says checks lines of "COMMAND -> REPLY". In a reply ... stands for any text.
func (c *conn) says(dialog string) {
	c.t.Helper()
	for line := range strings.Lines(strings.TrimSpace(dialog)) {
		command, want, _ := strings.Cut(strings.TrimSpace(line), " -> ")
		pattern := "(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(want), `\.\.\.`, ".*") + "$"
		if got := c.do(command); !regexp.MustCompile(pattern).MatchString(got) {
			c.t.Errorf("%.200s -> %.300s, want %s", command, got, want)
		}
	}
}

// Scripts of the kind that clients send. A key and a value follow.
const (
	acquire = `EVAL "if redis.call('exists', KEYS[1]) > 0 then return nil end return redis.call('set', KEYS[1], ARGV[1], 'px', 2000)" 1 `
	release = `EVAL "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1]) or 0" 1 `
)
