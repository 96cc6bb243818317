package dmutex

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// The clocks of a majority are always right within 5 minutes. When the member c dies and returns,
// the members' time jumps. The hosts a and b ask for a job in each period of their own clocks.
func TestNoPeriodRunsTwiceWhileTheClocksAreWithinTheBound(t *testing.T) {
	const wrong = 290 * time.Second
	all := []map[string]time.Duration{
		{"b": -wrong},
		{"b": wrong},
		{"a": wrong, "b": -wrong, "c": wrong},
		{"a": -wrong, "b": -3 * wrong, "c": wrong},
		{"a": wrong, "b": 3 * wrong, "c": wrong},
	}
	for _, walls := range all[:testsize.Of(2, len(all))] {
		t.Run(fmt.Sprint(walls), func(t *testing.T) {
			runCluster(t, options{leaseTTL: 15 * time.Second}, func(_ *testing.T, cl *cluster) {
				cl.walls = walls
				ran := make(map[time.Time]string)
				for _, steps := range []string{"found abc abc, wait", "kill c", "run c abc"} {
					cl.do(steps)
					for range 40 {
						time.Sleep(time.Until(time.Now().Add(10 * time.Second).Truncate(10 * time.Second)))
						cl.askOnce("a", ran)
						cl.askOnce("b", ran)
					}
				}
				if len(ran) < 120 {
					t.Errorf("only %d of 120 periods have a run", len(ran))
				}
				if log := cl.log.String(); !strings.Contains(log, "in the future") || strings.Contains(log, "ignoring a run") {
					t.Error("want a warning about a run in the future, and no run ignored")
				}
			})
		})
	}
}

// askOnce asks for a job with a period of 10 seconds, and records the host that runs each period.
func (cl *cluster) askOnce(host string, ran map[time.Time]string) {
	period := time.Now().Add(cl.walls[host]).Truncate(10 * time.Second)
	_, err := cl.at(host).Mutex("job").DoOnce(cl.t.Context(), Schedule{Period: "10s UTC", Attempts: 1}, func(context.Context, *Lease) error {
		if ran[period] != "" {
			cl.t.Errorf("the period %v runs on %s and on %s", period, ran[period], host)
		}
		ran[period] = host
		return nil
	})
	if err != nil {
		cl.t.Errorf("%s: %v", host, err)
	}
}

func TestStatusBlamesAClockOnlyIfAMajorityContradictsIt(t *testing.T) {
	for wrong, blame := range map[time.Duration]string{
		-290 * time.Second: "the clock of b is 4m50s behind",
		61 * time.Second:   "the clock of b is 1m1s ahead",
		time.Hour:          "the clock of b is 1h0m0s ahead",
		-59 * time.Second:  "",
	} {
		runCluster(t, options{}, func(t *testing.T, cl *cluster) {
			want := func(text string) {
				t.Helper()
				for _, name := range letters("abx") {
					cl.wake(name)
					cl.do("wait")
					got := problem.Select(cl.at(name).Status().Warnings, problem.Warning)
					if len(got) != min(1, len(blame)) || blame != "" && !strings.Contains(got[0].String(), text) {
						t.Errorf("with an error of %v, %s warns %q, want %q", wrong, name, got, text)
					}
				}
			}
			cl.walls["b"] = wrong
			cl.do("found abc abc, client x abc, wait")
			want(blame)
			cl.do("kill c, wait")
			want(fmt.Sprintf("the clocks of the members disagree by %v", wrong.Abs()))
		})
	}
}

func TestStatusWarnsOfAnyTwoMembersThatAreAMinuteApart(t *testing.T) {
	runCluster(t, options{}, func(t *testing.T, cl *cluster) {
		cl.walls = map[string]time.Duration{"a": -55 * time.Second, "b": 55 * time.Second, "x": time.Hour}
		for _, steps := range []string{"found abc abc, client x abc, wait", "kill c, wait"} {
			cl.do(steps)
			cl.wake("x")
			cl.do("wait")
			got := fmt.Sprint(cl.at("x").Status().Warnings)
			if !strings.Contains(got, "disagree by 1m50s") || !strings.Contains(got, "the clock of x") {
				t.Errorf("after %q, the warnings are %s", steps, got)
			}
		}
	})
}

func TestJobOfASlowClockIsNotOverdue(t *testing.T) {
	runCluster(t, options{}, func(t *testing.T, cl *cluster) {
		cl.walls["a"] = -290 * time.Second
		cl.do("found abc abc, wait")
		cl.askOnce("a", make(map[time.Time]string))
		for _, wantOK := range []bool{true, false} {
			if job, err := cl.at("b").Mutex("job").Job(t.Context()); err != nil || job.OK() != wantOK {
				t.Errorf("the state is %s and the error is %v, want OK to be %t", job.State, err, wantOK)
			}
			time.Sleep(21 * time.Second)
		}
	})
}
