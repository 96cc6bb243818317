package agent

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/sirupsen/logrus"
	logtest "github.com/sirupsen/logrus/hooks/test"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

func TestMonitoringAddress(t *testing.T) {
	for setting, want := range map[string]string{
		"":                    " <nil>",
		":7990":               "0.0.0.0:7990 <nil>",
		"localhost:7990":      "127.0.0.1:7990 <nil>",
		"[::1]:7990":          "[::1]:7990 <nil>",
		"10.0.0.1:7980":       "10.0.0.1:7980 <nil>",
		"0.0.0.0:7980":        "has the port of the API",
		"localhost:7980":      "has the port of the API",
		"7990":                "one IP address and a port",
		"true":                "one IP address and a port",
		":70000":              "one IP address and a port",
		"h1.example.net:7990": "one IP address and a port",
		"http://0.0.0.0:7990": "one IP address and a port",
	} {
		c := defaultConfig()
		c.endpoints.Port = access.DefaultPort
		c.monitoring = setting
		addr, err := c.monitoringAddr()
		if got := fmt.Sprint(addr, " ", err); !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", setting, got, want)
		}
		if got := c.completeAPI(t.Context()); (got == nil) != (err == nil) {
			t.Errorf("%q: the configuration has the error %v, want %v", setting, got, err)
		}
	}
}

// listeningHost is a fake Host that can only listen, on a simulated machine. It runs no agent.
type listeningHost struct {
	Host

	process *lab.Process
}

func (h listeningHost) Listen(network, addr string) (net.Listener, error) {
	return h.process.Listen(network, addr)
}

func TestMonitoringFollowsItsSetting(t *testing.T) {
	machine := lab.NewTCPNetwork(1, "a").Machine("a")
	host := listeningHost{process: machine.Start()}
	defer host.process.Kill()
	first, second, taken := machine.Addr(7990), machine.Addr(7991), machine.Addr(7992)
	if _, err := host.Listen("tcp", taken); err != nil {
		t.Fatal(err)
	}
	log, _ := logtest.NewNullLogger()
	m := &monitoringListener{host: host, serve: func(net.Listener) error { return nil }, log: log, problems: &reporter{log: log}}
	c := defaultConfig()
	c.options.Host = host
	for _, step := range [][2]string{{taken, ""}, {first, first}, {first, first}, {second, second}, {taken, second}, {"", ""}} {
		m.moveTo(t.Context(), step[0])
		m.problems.(*reporter).want(t, problem.MonitoringFailed, step[0] == taken)
		for _, c.monitoring = range []string{first, second} {
			warnings := c.monitoringWarnings(false)
			if inUse := strings.Contains(fmt.Sprint(warnings), "stop the process"); inUse != (c.monitoring == step[1]) {
				t.Errorf("after the move to %q, --check says %q about %s, want only %q in use", step[0], warnings, c.monitoring, step[1])
			}
			if warnings := c.monitoringWarnings(true); warnings != nil {
				t.Errorf("--check warns of the address of the running agent: %q", warnings)
			}
		}
	}
}

// reporter stands in for the monitor of a node.
type reporter struct {
	log     logrus.FieldLogger
	present sync.Map
}

func (r *reporter) Report(code, fact string) {
	r.present.Store(code, fact)
	problem.Log(r.log, code, problem.New(code, fact).String())
}

func (r *reporter) Resolve(code string) { r.present.Delete(code) }

func (r *reporter) want(t *testing.T, code string, want bool) {
	t.Helper()
	if _, present := r.present.Load(code); present != want {
		t.Errorf("the problem %s is present: %v, want %v", code, present, want)
	}
}
