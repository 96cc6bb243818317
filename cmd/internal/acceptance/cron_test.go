//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/cmd/internal/poll"
	"github.com/treequorum/dmutex/node/testseed"
)

const (
	// bootScript runs as process 1 of a host, so that its death kills cron, the agent and the job at
	// once. The new /run makes cron run the line @reboot.
	bootScript = `mount --bind "$0" /etc/cron.d; mount --bind /dev/null /etc/crontab
mount -t tmpfs none /var/spool/cron/crontabs; mount -t tmpfs none /run
cron -f & "$@"`
	// cronTable runs the job every minute. A host that has rebooted catches up, as anacron would. That
	// makes it a late caller, which only the record on the members' disks can stop.
	cronTable = "* * * * * root %[1]s\n@reboot root test -e %[2]s && %[1]s\n"
	// cronJobTime is how long the job runs.
	cronJobTime = 2 * time.Second
	// latestBoot is the longest time for which a host is down. A rebooted host must ask within the
	// job's window of 30 s, and at least that window before the next minute.
	latestBoot = 12 * time.Second
)

// TestCron runs Debian's cron on five hosts, which start the same job every minute. In every
// minute, some hosts lose power and reboot. Every minute must have exactly one recorded success,
// and the job may run again only if its host died before the success was acknowledged.
func TestCron(t *testing.T) {
	needsHosts(t)
	if _, err := exec.LookPath("cron"); err != nil {
		t.Skip(err)
	}
	t.Parallel()
	seed := cmp.Or(*firstSeed, testseed.New(t))
	t.Logf("     replay: .ci/acceptance -run 'TestCron$' -ticks %d -seed %d", *ticks, seed)
	c := startCronHosts(t, rand.New(rand.NewPCG(seed, 0)))
	first, runs := time.Now().Truncate(time.Minute).Add(time.Minute), 0
	for i := range *ticks {
		tick := first.Add(time.Duration(i) * time.Minute)
		time.Sleep(time.Until(tick))
		deaths := c.cutPower(tick)
		time.Sleep(time.Until(tick.Add(55 * time.Second)))
		runs += c.checkTick(tick, deaths)
	}
	mail, _ := os.ReadFile(c.path("mail"))
	t.Logf("     %d ticks, %d runs; dmutex lock wrote:\n%s", *ticks, runs, mail)
}

// cronHosts is a cluster whose hosts run cron. The journal has the lines "in" and "out" of the job,
// and a line for the exit of each "dmutex lock": "ok" if it was silent about the record, "unsure"
// if it warned that the job may run again, and "failed" if its status was not 0.
type cronHosts struct {
	*cluster

	dir     string
	journal journal
	random  *rand.Rand
}

func startCronHosts(t testing.TB, random *rand.Rand) *cronHosts {
	c := &cronHosts{dir: t.TempDir(), journal: newJournal(t), random: random}
	program, err := os.Executable()
	c.cluster = newCluster(t, fleet.Config{
		Members: hosts(5), Network: fleet.Hosts,
		Flags: func(string) []string { return []string{"--insecure", "--profile", "wan"} }, // A busy machine does not stall for 10 s.
		ProgramOn: func(host string) []string {
			return []string{"unshare", "--fork", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", bootScript, c.path(host), program}
		},
	})
	c.must(err)
	for _, host := range c.Nodes() {
		say, script := c.journal.writerFunc(host), c.path(host+".sh")
		c.must(os.WriteFile(script+".job", fmt.Appendf(nil, "%s\nsay in; sleep %v; say out\n", say, cronJobTime.Seconds()), 0o600))
		c.must(os.WriteFile(script, fmt.Appendf(nil, `%s
text=$(%s=1 %s lock tick --api %s --once 30s --max-hold 20s --wait 45s -- sh %s.job 2>&1) || word=failed
case $text in *"may run again"*) word=unsure; esac
say ${word:-ok}
[ -z "$text" ] || echo "$(date +%%T) %s: $text" >>%s
`, say, fleet.ProgramVariable, program, c.API(host), script, host, c.path("mail")), 0o600))
		c.must(os.Mkdir(c.path(host), 0o755))
		c.must(os.WriteFile(c.path(host, "tick"), fmt.Appendf(nil, cronTable, "sh "+script, c.path("started")), 0o644))
	}
	if next := time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)); next < 30*time.Second {
		time.Sleep(next + time.Second) // The cluster must be ready before the first tick.
	}
	c.startAll()
	return c
}

func (c *cronHosts) path(parts ...string) string {
	return filepath.Join(c.dir, filepath.Join(parts...))
}

// since returns the lines of the journal from a time on.
func (c *cronHosts) since(tick time.Time) []entry {
	entries, _ := c.journal.read() // An error means that a line is incomplete.
	return slices.DeleteFunc(entries, func(e entry) bool { return e.at.Before(tick) })
}

// await returns the first line of a tick that has the word.
func (c *cronHosts) await(tick time.Time, word string) (found entry) {
	poll.Until(c.t, 20*time.Second, fmt.Sprintf("the line %q in the minute %v", word, tick), func() bool {
		entries := c.since(tick)
		i := slices.IndexFunc(entries, func(e entry) bool { return e.word == word })
		if i >= 0 {
			found = entries[i]
		}
		return i >= 0
	})
	return found
}

// cutPower kills some hosts at a random moment of a tick, and reboots them. It returns the time by
// which each of them was dead.
func (c *cronHosts) cutPower(tick time.Time) (deaths map[string]time.Time) {
	c.must(os.WriteFile(c.path("started"), nil, 0o600))
	runner := c.await(tick, "in").who
	others := without(c.Nodes(), []string{runner})
	c.random.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	victims := [][]string{{runner}, {runner}, {runner, others[0]}, others[:2], append([]string{runner}, others...)}[c.random.IntN(5)]
	switch c.random.IntN(3) {
	case 0: // The job is running.
		time.Sleep(time.Duration(c.random.Int64N(int64(cronJobTime))))
	case 1: // The record is being written.
		time.Sleep(time.Until(c.await(tick, "in").at.Add(cronJobTime + time.Duration(c.random.IntN(25))*time.Millisecond)))
	default: // The success has been acknowledged.
		c.await(tick, "ok")
	}
	var dying sync.WaitGroup
	for _, host := range victims {
		dying.Go(func() {
			if err := c.Kill(host); err != nil {
				c.t.Error(err)
			}
		})
	}
	dying.Wait()
	deaths = make(map[string]time.Time)
	for _, host := range victims {
		deaths[host] = time.Now()
	}
	for _, host := range victims {
		time.Sleep(time.Duration(c.random.Int64N(int64(latestBoot))) / time.Duration(len(victims)))
		c.launch(host)
	}
	return deaths
}

// checkTick checks the runs of one minute against the record, and returns their number.
func (c *cronHosts) checkTick(tick time.Time, deaths map[string]time.Time) (runs int) {
	entries := c.since(tick)
	list, err := c.Client(c.Nodes()[c.random.IntN(len(c.Nodes()))]).Jobs(c.t.Context(), "tick")
	c.must(err)
	var story []string
	var last entry // The line "in" of the latest run.
	var finished, acknowledged bool
	for _, e := range entries {
		switch {
		case e.word == "in":
			died := deaths[last.who].After(last.at) && deaths[last.who].Before(e.at)
			if runs++; runs > 1 && (acknowledged || !died) {
				c.t.Errorf("FAIL %s ran the job again after %s, which died: %t, and had recorded it: %t", e.who, last.who, died, acknowledged)
			}
			last, finished, acknowledged = e, false, false
			story = append(story, "run on "+e.who)
		case e.word == "out":
			finished = true
			story = append(story, "finished")
		case e.word != "ok":
			c.t.Errorf("FAIL dmutex lock on %s at %v: %s", e.who, e.at, e.word)
		case e.who == last.who && finished && !acknowledged && !(deaths[e.who].After(last.at) && deaths[e.who].Before(e.at)):
			acknowledged = true
			story = append(story, "acknowledged")
		}
	}
	recorded := len(list.Jobs) == 1 && list.Jobs[0].Host == last.who && list.Jobs[0].Began.After(tick) &&
		list.Jobs[0].Began.Before(last.at) && list.Jobs[0].Ended.After(last.at)
	expect(c.t, finished && recorded, "%s: %d hosts died; %s; the last run is the recorded one: %t",
		tick.Format("15:04"), len(deaths), strings.Join(story, ", "), recorded)
	return runs
}
