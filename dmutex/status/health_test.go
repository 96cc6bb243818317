package status

import (
	"strings"
	"testing"
	"time"
)

// clusterOf parses a list of members such as "a+ b- c~". The suffixes mean up (+), down (-),
// starting (~), misconfigured (s), joining (j), failing (f), removed (l), and unable to reach the
// inspecting node (!). The first member is the inspecting node, unless the list has the prefix
// "client:".
func clusterOf(text string) *Cluster {
	text, client := strings.CutPrefix(text, "client: ")
	s := &Cluster{}
	up := 0
	for i, field := range strings.Fields(text) {
		m := Member{Name: field[:len(field)-1], Self: i == 0 && !client, State: StateDown}
		switch field[len(field)-1] {
		case '+':
			m.State = StateUp
		case '~':
			m.State, m.StartupWait = StateStarting, Duration(time.Duration(9-i)*time.Second-time.Millisecond)
		case 's':
			m.State = StateMismatch
		case 'j':
			m.State = StateJoining
		case 'f':
			m.State = StateFailing
		case 'l':
			m.State = StateLeft
		case '!':
			m.State, m.NoAnswerAt = StateUp, "10.0.0.1:7946"
		}
		if m.State == StateUp {
			up++
		}
		s.Members = append(s.Members, m)
	}
	s.Available = up > len(s.Members)/2
	return s
}

func TestSummary(t *testing.T) {
	for health, sentences := range map[Health]map[string]string{
		HealthPassing: {
			"a+":                   "The only member is up",
			"a+ b+":                "Both members are up; if one fails, no lock can be acquired",
			"a+ b+ c+":             "All 3 members are up; locks keep working even if one fails",
			"a+ b+ c+ d+":          "All 4 members are up; locks keep working even if one fails",
			"a+ b+ c+ d+ e+ f+ g+": "All 7 members are up; locks keep working even if 3 fail",
		},
		HealthWarning: {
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
		HealthCritical: {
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
			if s.Assess(); s.Summary != want || s.Health != health {
				t.Errorf("%s:\n got %s: %s\nwant %s: %s", members, s.Health, s.Summary, health, want)
			}
		}
	}
}

// The inspecting agent's own problems take precedence.
func TestSummaryOfTheAgentItself(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		alone  bool
		left   time.Duration // the remaining validity of the certificate, or zero without one
		health Health
		want   string
	}{
		{true, 0, HealthPassing, "This agent runs alone (--dev): its locks are valid on this machine only"},
		{false, 15 * day, HealthPassing, "All 3 members are up; locks keep working even if one fails"},
		{false, 14*day - time.Hour, HealthWarning, "The certificate of this agent expires in 13 days; all 3 members are up; locks keep working even if one fails"},
		{false, 5*time.Hour + time.Minute, HealthWarning, "The certificate of this agent expires in 5 hours; all 3 members are up; locks keep working even if one fails"},
		{false, -time.Hour, HealthWarning, "The certificate of this agent has expired; all 3 members are up; locks keep working even if one fails"},
	} {
		s := clusterOf("a+ b+ c+")
		s.Standalone = c.alone
		if c.left != 0 {
			s.CertificateExpiry = time.Now().Add(c.left)
		}
		if s.Assess(); s.Summary != c.want || s.Health != c.health {
			t.Errorf("%v left:\n got %s: %s\nwant %s: %s", c.left, s.Health, s.Summary, c.health, c.want)
		}
	}
}

func TestSummaryOfTheMembership(t *testing.T) {
	const allUp, changing = "ll 3 members are up; locks keep working even if one fails", "warning: A change of the members is in progress; a"
	for _, test := range []struct {
		want   string
		change func(*Cluster)
	}{
		{"passing: A" + allUp, func(c *Cluster) { // The member d belongs only to the previous configuration.
			c.Members = append(c.Members, Member{Name: "d", State: StateDown})
			c.Membership.Pending = []string{"d is removed and may be switched off"}
		}},
		{"passing: A" + allUp, func(c *Cluster) { c.Membership.Role, c.Peers = RoleClient, nil }},
		{"warning: A" + allUp + "; the disk is full", func(c *Cluster) { c.Warnings = []string{"the disk is full: free it"} }},
		{"warning: A" + allUp + "; a; b; c; d; 2 more warnings", func(c *Cluster) { c.Warnings = strings.Fields("a b c d e f") }},
		{"warning: A" + allUp + "; jobs fail", func(c *Cluster) { c.Outage = "jobs fail" }},
		{"warning: This agent runs alone (--dev): its locks are valid on this machine only; the disk is full", func(c *Cluster) {
			c.Standalone, c.Warnings = true, []string{"the disk is full: free it"}
		}},
		{"critical: All 3 members are up; no lock can be acquired here", func(c *Cluster) { c.Available = false }},
		{changing + allUp, func(c *Cluster) { delete(c.Peers, "c") }},
		{changing + allUp, func(c *Cluster) { c.Membership.Learners = []string{"d"} }},
		{"warning: This agent is not a voter yet; a" + allUp, func(c *Cluster) { c.Membership.Role = RoleLearner }},
		{"critical: This agent has not joined a cluster yet; the startup wait ends in 9s", func(c *Cluster) {
			c.Membership = Membership{Role: RoleLearner}
			c.Members[0].StartupWait, c.Members[1].StartupWait = Duration(time.Second), Duration(8500*time.Millisecond)
		}},
		{"critical: This agent has not joined a cluster yet", func(c *Cluster) { // Pending is shown separately.
			c.Membership = Membership{Role: RoleLearner, Pending: []string{"it waits for b"}}
		}},
	} {
		c := clusterOf("a+ b+ c+")
		c.Peers = map[string]string{"a": "a:1", "b": "b:1", "c": "c:1"}
		c.Membership = Membership{Version: 2, Role: RoleVoter, Voters: []string{"a", "b", "c"}}
		test.change(c)
		if c.Assess(); string(c.Health)+": "+c.Summary != test.want {
			t.Errorf("got %s: %s\nwant %s", c.Health, c.Summary, test.want)
		}
	}
}
