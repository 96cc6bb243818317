package cli

import (
	"testing"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

func TestLastMemberInServiceIsNotDrained(t *testing.T) {
	var c status.Cluster
	c.Members = make([]status.Member, 3)
	for _, step := range []struct {
		drained string
		want    bool
	}{{"", false}, {"h2", false}, {"h3", true}} {
		c.Warnings = append(c.Warnings, problem.New(problem.Drained, "", step.drained).Describe(step.drained))
		if got := areOthersDrained(&c); got != step.want {
			t.Errorf("with the warnings %v: got %v", c.Warnings, got)
		}
	}
}
