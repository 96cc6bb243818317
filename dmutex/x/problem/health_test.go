package problem

import (
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// clusterOf parses a list of members such as "a+ b- c~". The suffixes mean up (+), down (-),
// starting (~), misconfigured (s), joining (j), failing (f), removed (l), and unable to reach the
// inspecting node (!). The first member is the inspecting node, unless the list has the prefix
// "client:".
func clusterOf(text string) *status.Cluster {
	text, client := strings.CutPrefix(text, "client: ")
	s := &status.Cluster{}
	up := 0
	for i, field := range strings.Fields(text) {
		m := status.Member{Name: field[:len(field)-1], Self: i == 0 && !client, State: status.StateDown}
		switch field[len(field)-1] {
		case '+':
			m.State = status.StateUp
		case '~':
			m.State, m.StartupWait = status.StateStarting, status.Duration(time.Duration(9-i)*time.Second-time.Millisecond)
		case 's':
			m.State = status.StateMismatch
		case 'j':
			m.State = status.StateJoining
		case 'f':
			m.State = status.StateFailing
		case 'l':
			m.State = status.StateLeft
		case '!':
			m.State, m.NoAnswerAt = status.StateUp, "10.0.0.1:7970"
		}
		if m.State == status.StateUp {
			up++
		}
		s.Members = append(s.Members, m)
	}
	s.Available = up > len(s.Members)/2
	return s
}

func TestSummary(t *testing.T) {
	for health, sentences := range map[status.Health]map[string]string{
		status.HealthPassing: {
			"a+":                   "The only member is up",
			"a+ b+":                "Both members are up; if one fails, no lock can be acquired",
			"a+ b+ c+":             "All 3 members are up; locks keep working even if one fails",
			"a+ b+ c+ d+":          "All 4 members are up; locks keep working even if one fails",
			"a+ b+ c+ d+ e+ f+ g+": "All 7 members are up; locks keep working even if 3 fail",
		},
		status.HealthWarning: {
			"a+ b+ c+ d+ e+ f+ h1-":            "7 members, 6 up; h1 is down; locks keep working even if 2 more fail",
			"a+ b- c- d+ e+ f+ g+":             "7 members, 5 up; b and c are down; locks keep working even if one more fails",
			"a+ b- c+":                         "3 members, 2 up; b is down; if one more fails, no lock can be acquired",
			"a+ b- c- d- e+ f+ g+":             "7 members, 4 up; b, c and d are down; if one more fails, no lock can be acquired",
			"a+ b- c- d- e- f- g+ h+ i+ j+ k+": "11 members, 6 up; 5 members are down; if one more fails, no lock can be acquired",

			"a~ b~ c~":       "All 3 members have just started; locks can be acquired in 8s",
			"a+ b~ c+":       "3 members, 2 up; b has just started; if one more fails, no lock can be acquired",
			"a+ b~ c~ d- e-": "5 members, 1 up; d and e are down; b and c have just started; locks can be acquired in 8s",

			"a+ b+ cs":             "3 members, 2 up; c has other settings than this agent; if one more fails, no lock can be acquired",
			"a+ b! c!":             "This agent cannot be reached by b and c; all 3 members are up; if one more fails, no lock can be acquired",
			"a+ b! c! d! e+ f- g+": "This agent cannot be reached by b, c and d; 7 members, 6 up; f is down; locks keep working even if one more fails",
		},
		status.HealthCritical: {
			"client: a+ b- c-":     "3 members, 1 up; no lock can be acquired here until b or c is up",
			"a+ b+ c- d- e-":       "5 members, 2 up; no lock can be acquired here until c, d or e is up",
			"a+ b~ c- d- e-":       "5 members, 1 up; b has just started; no lock can be acquired here until c, d or e is up",
			"a+ b+ c- d- e- f- g+": "7 members, 3 up; no lock can be acquired here until c, d, e or f is up",
			"a+ b+ c- d- e- f- g-": "7 members, 2 up; 5 members are down; no lock can be acquired here until 2 of them are up",

			"a+ b+ c+ d- e- f- g- h-":    "8 members, 3 up; 5 members are down; no lock can be acquired here until 2 of them are up",
			"a+ b+ c+ d+ e- f- g- h- i-": "9 members, 4 up; 5 members are down; no lock can be acquired here until 1 of them is up",

			"a+ b-":                "This agent reaches no other member; no lock can be acquired here until b is up",
			"a+ b- c-":             "This agent reaches no other member; no lock can be acquired here until b or c is up",
			"a~ b- c-":             "This agent reaches no other member; no lock can be acquired here until b or c is up",
			"a+ b- c- d- e-":       "This agent reaches no other member; no lock can be acquired here until 2 of b, c, d and e are up",
			"a+ b- c- d- e- f- g-": "This agent reaches no other member; no lock can be acquired here until 3 of them are up",
			"client: a- b- c-":     "This agent reaches no member; no lock can be acquired here until 2 of a, b and c are up",

			"a+ bs cs": "3 members, 1 up; b and c have other settings than this agent; no lock can be acquired here until the settings are compatible",
			"a+ bj cf": "3 members, 1 up; b waits to become a voter; c cannot grant locks; no lock can be acquired here",
			"a+ bs c-": "3 members, 1 up; b has other settings than this agent; no lock can be acquired here until c is up",
		},
	} {
		for members, want := range sentences {
			s := clusterOf(members)
			if Assess(s); s.Summary != want || s.Health != health {
				t.Errorf("%s:\n got %s: %s\nwant %s: %s", members, s.Health, s.Summary, health, want)
			}
		}
	}
}

func TestSummaryOrdersTheProblems(t *testing.T) {
	c := clusterOf("a+ b+ c+")
	c.Warnings = []status.Problem{
		New(Stopping, "", "b").Describe("b"),
		New(Duplicate, "", "c").Describe("b"),
		New("later", "", "c").Describe("c"),
		New(WritesFail, "jobs fail").Describe(""),
		New(CertificateExpired, "").Describe(""),
	}
	const want = "The certificate of this node has expired; all 3 members are up; locks keep working even if one fails; " +
		"jobs fail; b acquires no lock, because it is shutting down; b reports that c runs twice; c has the problem later"
	if Assess(c); c.Summary != want || c.Health != status.HealthWarning {
		t.Errorf("got %s: %s\nwant a warning: %s", c.Health, c.Summary, want)
	}
}

func TestSummaryOfTheMembership(t *testing.T) {
	const allUp, changing = "ll 3 members are up; locks keep working even if one fails", "warning: A change of the members is in progress; a"
	for _, test := range []struct {
		want   string
		change func(*status.Cluster)
	}{
		{"passing: A" + allUp, func(c *status.Cluster) { // The member d belongs only to the previous configuration.
			c.Members = append(c.Members, status.Member{Name: "d", State: status.StateDown})
			c.Membership.Pending = []string{"d is removed and may be switched off"}
		}},
		{"passing: A" + allUp, func(c *status.Cluster) { c.Membership.Role, c.Peers = status.RoleClient, nil }},
		{"warning: A" + allUp + "; the disk is full", func(c *status.Cluster) { c.Warnings = []status.Problem{{Text: "the disk is full", Advice: "free it"}} }},
		{"warning: A" + allUp + "; a; b; c; d; 2 more warnings", func(c *status.Cluster) {
			c.Warnings = []status.Problem{{Text: "a"}, {Text: "b"}, {Text: "c"}, {Text: "d"}, {}, {}}
		}},
		{"warning: A" + allUp + "; jobs fail", func(c *status.Cluster) { c.Warnings = []status.Problem{New(WritesFail, "jobs fail").Describe("")} }},
		{"warning: This agent runs alone (--dev): its locks are valid on this machine only; the disk is full", func(c *status.Cluster) {
			c.Standalone, c.Warnings = true, []status.Problem{{Text: "the disk is full", Advice: "free it"}}
		}},
		{"critical: All 3 members are up; no lock can be acquired here", func(c *status.Cluster) { c.Available = false }},
		{changing + allUp, func(c *status.Cluster) { delete(c.Peers, "c") }},
		{changing + allUp, func(c *status.Cluster) { c.Membership.Learners = []string{"d"} }},
		{"warning: This agent is not a voter yet; a" + allUp, func(c *status.Cluster) { c.Membership.Role = status.RoleLearner }},
		{"critical: This agent has not joined a cluster yet; the startup wait ends in 9s", func(c *status.Cluster) {
			c.Membership = status.Membership{Role: status.RoleLearner}
			c.Members[0].StartupWait, c.Members[1].StartupWait = status.Duration(time.Second), status.Duration(8500*time.Millisecond)
		}},
		{"critical: This agent has not joined a cluster yet", func(c *status.Cluster) { // Pending is shown separately.
			c.Membership = status.Membership{Role: status.RoleLearner, Pending: []string{"it waits for b"}}
		}},
	} {
		c := clusterOf("a+ b+ c+")
		c.Peers = map[string]string{"a": "a:1", "b": "b:1", "c": "c:1"}
		c.Membership = status.Membership{Configuration: 2, Role: status.RoleVoter, Voters: []string{"a", "b", "c"}}
		test.change(c)
		if Assess(c); string(c.Health)+": "+c.Summary != test.want {
			t.Errorf("got %s: %s\nwant %s", c.Health, c.Summary, test.want)
		}
	}
}

func TestWhyUnavailable(t *testing.T) {
	for want, l := range map[string]status.Lock{
		"": {Available: true, Missing: []string{"c"}},
		"cannot be acquired: b, c are missing; it is enough if b comes back":         {Missing: []string{"b", "c"}, Needed: []string{"b"}},
		"cannot be acquired: b, c, d are missing; it is enough if b and c come back": {Missing: []string{"b", "c", "d"}, Needed: []string{"b", "c"}},
		"cannot be acquired: b, c are missing":                                       {Missing: []string{"b", "c"}, Needed: []string{"b", "c"}},
		"cannot be acquired yet: waiting for the startup of a, b":                    {Missing: []string{"a", "b"}, Starting: []string{"a", "b"}},
		"cannot be acquired: a, b are missing":                                       {Missing: []string{"a", "b"}, Starting: []string{"a"}},
		"cannot be acquired: b is missing":                                           {Missing: []string{"b"}},
	} {
		if got := WhyUnavailable(&l); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
