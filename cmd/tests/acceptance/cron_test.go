//go:build acceptance && linux

package acceptance

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/node/lab/testseed"
)

const (
	// bootScript runs as process 1 of a host, so that its death kills cron, the agent and the job at
	// once. The new /run makes cron run the line @reboot.
	bootScript = `mount --bind "$0" /etc/cron.d; mount --bind /dev/null /etc/crontab
mount -t tmpfs none /var/spool/cron/crontabs; mount -t tmpfs none /run; hostname "${0##*/}"
cron -f & "$@"`
	// cronTable runs the job every minute. A host that has rebooted catches up, as anacron would. That
	// makes it a late caller, which only the record on the members' disks can stop.
	cronTable = "* * * * * root %[1]s\n@reboot root test -e %[2]s && %[1]s\n"
	// cronJobTime is how long the job runs.
	cronJobTime = 2 * time.Second
	// latestBoot is the longest time for which a host is down. A rebooted host must ask before the
	// next period begins.
	latestBoot = 12 * time.Second
)

// TestCron runs Debian's cron on five hosts, which start the same job every minute. In every
// minute, some hosts lose power and reboot. Every minute must have exactly one recorded success,
// and the job may run again only if its host died before the success was acknowledged.
func TestCron(t *testing.T) {
	needsCron(t)
	t.Parallel()
	seed := cmp.Or(*firstSeed, testseed.New(t))
	t.Logf("     replay: .ci/acceptance -run 'TestCron$' -ticks %d -seed %d", *ticks, seed)
	c := installCronJob(newCronHosts(t, hosts(5)), "--max-hold 20s --wait 45s", fmt.Sprintf("say in; sleep %v; say out", cronJobTime.Seconds()))
	c.cluster.startBeforeTick()
	c.random = rand.New(rand.NewPCG(seed, 0))
	first, runs := time.Now().Truncate(time.Minute).Add(time.Minute), 0
	for i := range *ticks {
		tick := first.Add(time.Duration(i) * time.Minute)
		time.Sleep(time.Until(tick))
		deaths := c.cutPower(tick)
		time.Sleep(time.Until(tick.Add(55 * time.Second)))
		runs += c.checkTick(tick, deaths)
	}
	mail, _ := os.ReadFile(c.cluster.path("mail"))
	t.Logf("     %d ticks, %d runs; dmutex lock wrote:\n%s", *ticks, runs, mail)
}

// cronJob is a job in the crontab of each host. The journal has its lines "in" and "out", and a
// line for the exit of each "dmutex lock": "ok" if it was silent about the record, "unsure"
// if it warned that the job may run again, and "exitN" if its status N was not 0.
type cronJob struct {
	cluster *cluster

	journal journal
	random  *rand.Rand
}

func needsCron(t *testing.T) {
	needsHosts(t)
	if _, err := exec.LookPath("cron"); err != nil {
		t.Skip(err)
	}
}

// newCronHosts returns a cluster in which each agent boots its host, with cron.
func newCronHosts(t testing.TB, members []string) (c *cluster) {
	program, err := os.Executable()
	c = newCluster(t, fleet.Config{
		Members: members, Network: fleet.Hosts,
		TTL:   10 * time.Second, // A busy machine does not stall for 10 s.
		Flags: func(string) []string { return []string{"--insecure"} },
		ProgramOn: func(host string) []string {
			return []string{"unshare", "--uts", "--fork", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", bootScript, c.path(host), program}
		},
	})
	c.must(err)
	return c
}

// installCronJob makes the cron of each host run a shell script under "dmutex lock" with the flags.
// Call it before the hosts start.
func installCronJob(cluster *cluster, flags, job string) *cronJob {
	c := &cronJob{cluster: cluster, journal: newJournal(cluster.t)}
	program, err := os.Executable()
	cluster.must(err)
	for _, host := range c.cluster.Nodes() {
		say, script := c.journal.writerFunc(host), c.cluster.path(host+".sh")
		c.cluster.must(os.WriteFile(script+".job", fmt.Appendf(nil, "%s\ncd %s\n%s\n", say, c.cluster.dir, job), 0o600))
		c.cluster.must(os.WriteFile(script, fmt.Appendf(nil, `%s
text=$(%s=1 %s lock tick --api %s --once 1m %s -- sh %s.job 2>&1) || word=exit$?
case $text in *"may run again"*) word=unsure; esac
say ${word:-ok}
[ -z "$text" ] || echo "$(date +%%T) %s: $text" >>%s
`, say, fleet.ProgramVariable, program, c.cluster.API(host), flags, script, host, c.cluster.path("mail")), 0o600))
		c.cluster.must(os.Mkdir(c.cluster.path(host), 0o755))
		c.cluster.must(os.WriteFile(c.cluster.path(host, "tick"), fmt.Appendf(nil, cronTable, "sh "+script, c.cluster.path("started")), 0o644))
	}
	return c
}

// startBeforeTick starts all members early in a minute.
func (c *cluster) startBeforeTick() {
	if next := time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)); next < 30*time.Second {
		time.Sleep(next + time.Second) // The cluster must be ready before the first tick.
	}
	c.startAll()
}

// since returns the lines of the journal from a time on.
func (c *cronJob) since(tick time.Time) []entry {
	entries, _ := c.journal.read() // An error means that a line is incomplete.
	return slices.DeleteFunc(entries, func(e entry) bool { return e.at.Before(tick) })
}

// await returns the first line of a tick that has the word.
func (c *cronJob) await(tick time.Time, word string) (found entry) {
	poll.Until(c.cluster.t, 20*time.Second, fmt.Sprintf("the line %q in the minute %v", word, tick), func() bool {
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
func (c *cronJob) cutPower(tick time.Time) (deaths map[string]time.Time) {
	c.cluster.must(os.WriteFile(c.cluster.path("started"), nil, 0o600))
	runner := c.await(tick, "in").who
	others := without(c.cluster.Nodes(), []string{runner})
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
			if err := c.cluster.Kill(host); err != nil {
				c.cluster.t.Error(err)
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
		c.cluster.launch(host)
	}
	return deaths
}

// checkTick checks the runs of one minute against the record, and returns their number.
func (c *cronJob) checkTick(tick time.Time, deaths map[string]time.Time) (runs int) {
	entries := c.since(tick)
	job, err := c.cluster.Client(c.cluster.Nodes()[c.random.IntN(len(c.cluster.Nodes()))]).Job(c.cluster.t.Context(), "tick")
	c.cluster.must(err)
	var story []string
	var last entry // The line "in" of the latest run.
	var finished, acknowledged bool
	for _, e := range entries {
		switch {
		case e.word == "in":
			died := deaths[last.who].After(last.at) && deaths[last.who].Before(e.at)
			if runs++; runs > 1 && (acknowledged || !died) {
				c.cluster.t.Errorf("FAIL %s ran the job again after %s, which died: %t, and had recorded it: %t", e.who, last.who, died, acknowledged)
			}
			last, finished, acknowledged = e, false, false
			story = append(story, "run on "+e.who)
		case e.word == "out":
			finished = true
			story = append(story, "finished")
		case e.word != "ok":
			c.cluster.t.Errorf("FAIL dmutex lock on %s at %v: %s", e.who, e.at, e.word)
		case e.who == last.who && finished && !acknowledged && !(deaths[e.who].After(last.at) && deaths[e.who].Before(e.at)):
			acknowledged = true
			story = append(story, "acknowledged")
		}
	}
	run := job.LastSuccess
	recorded := run.Host == last.who && run.Began.After(tick) && run.Began.Before(last.at) && run.Ended.After(last.at)
	expect(c.cluster.t, finished && recorded, "%s: %d hosts died; %s; the last run is the recorded one: %t",
		tick.Format("15:04"), len(deaths), strings.Join(story, ", "), recorded)
	return runs
}

// badJob is a job whose attempts take turns to follow the words in the file "plan".
const badJob = `read -r word rest <plan; echo "$rest" >plan; say in
case $word in
fail) exit 3 ;;
hang) trap 'sleep 2; say cleaned; exit' TERM; sleep 60 & wait ;;
kill) kill -KILL $$ ;;
die) say dying; sleep 60 ;;
esac`

// TestCronWithBadJobs runs Debian's cron on three hosts. In each minute, a job has two attempts,
// each of which succeeds, fails, hangs, is killed, or loses its host.
func TestCronWithBadJobs(t *testing.T) {
	needsCron(t)
	t.Parallel()
	// Each plan has the sorted lines of the journal other than "in", and the states of the runs.
	plans := []struct{ plan, words, states string }{
		{"fail ok", "exit3 ok ok", "failed succeeded"},
		{"hang ok", "cleaned exit124 ok ok", "failed succeeded"},
		{"die ok", "dying ok ok ok", "unknown succeeded"},
		{"kill ok", "exit137 ok ok", "failed succeeded"},
		{"fail fail", "exit3 exit3 exit76", "failed failed"},
		{"ok", "ok ok ok", "succeeded"},
		{"hang kill", "cleaned exit124 exit137 exit76", "failed failed"},
		{"die fail", "dying exit3 exit76 exit76", "unknown failed"},
	}
	c := installCronJob(newCronHosts(t, hosts(3)), "--attempts 2 --max-hold 5s", badJob)
	c.cluster.startBeforeTick()
	first := time.Now().Truncate(time.Minute).Add(time.Minute)
	for i := range *ticks {
		tick, want := first.Add(time.Duration(i)*time.Minute), plans[i%len(plans)]
		c.cluster.must(os.WriteFile(c.cluster.path("plan"), []byte(want.plan), 0o600))
		time.Sleep(time.Until(tick))
		if strings.HasPrefix(want.plan, "die") { // The host catches up after its reboot.
			victim := c.await(tick, "dying").who
			c.cluster.must(os.WriteFile(c.cluster.path("started"), nil, 0o600))
			c.cluster.kill(victim)
			c.cluster.launch(victim)
		}
		time.Sleep(time.Until(tick.Add(55 * time.Second)))
		var words, runners, recorded []string
		for _, e := range c.since(tick) {
			if e.word == "in" {
				runners = append(runners, e.who)
			} else {
				words = append(words, e.word)
			}
		}
		slices.Sort(words)
		job, err := c.cluster.Client("h1").Job(t.Context(), "tick")
		c.cluster.must(err)
		for _, run := range slices.Backward(job.Runs[:min(len(job.Runs), len(runners))]) {
			recorded = append(recorded, run.Host)
		}
		states := statesSince(job, tick)
		expect(t, strings.Join(words, " ") == want.words && states == want.states && slices.Equal(runners, recorded),
			"%s: %s: ran on %v and is recorded for %v as %q; %v", tick.Format("15:04"), want.plan, runners, recorded, states, words)
	}
	mail, _ := os.ReadFile(c.cluster.path("mail"))
	t.Logf("     dmutex lock wrote:\n%s", mail)
}
