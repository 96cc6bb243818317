package explore

import (
	"fmt"
	"strings"

	"github.com/treequorum/dmutex/node"
)

// Replay follows a path and returns one line for each event. It also returns the violation at the
// end of the path or in the liveness check after it.
func Replay(sc Scenario, p Path) (lines []string, v *Violation) {
	w := begin(sc)
	w.log = func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	for _, i := range p {
		if cs := w.choices(); int(i) < len(cs) && w.violation == nil {
			w.do(cs[i])
		}
	}
	if w.violation == nil {
		w.checkLiveness()
	}
	return lines, w.violation
}

// Report formats a failure, with its trace and the command that replays it.
func Report(sc Scenario, r *Result) string {
	lines, v := Replay(sc, r.Path)
	if v == nil {
		return fmt.Sprintf("%s: %s, but the path %v shows nothing of it", sc.Name, r.Violation.Text, r.Path)
	}
	command := "go test ./node/lab/internal/sim/explore -run TestReplay -v -scenario=" + sc.Name
	if sc.Skip != "" {
		command += " -skip='" + string(sc.Skip) + "'"
	}
	if sc.Mutant != "" {
		command += " -mutant=" + sc.Mutant
	}
	return fmt.Sprintf("%s: %s: %s\n%s\nreplay: %s -path=%v", sc.Name, v.Kind, v.Text, strings.Join(lines, "\n"), command, r.Path)
}

// name describes a choice.
func (w *cluster) name(c choice) string {
	who := "nobody"
	if c.who >= 0 {
		who = w.names[c.who]
	}
	switch c.act {
	case actDeliver:
		return "arrives:"
	case actLock:
		return who + " asks"
	case actUnlock:
		return who + " gives the lock back"
	case actWake:
		return fmt.Sprintf("time goes on to %v", moment(max(w.now, w.nextWake())))
	case actSleepUntil:
		return who + " sleeps until just before a session or startup wait ends"
	case actSleepPast:
		return who + " sleeps until just after a session or startup wait ends"
	case actOversleep:
		return who + " sleeps until its own deadline"
	case actRestart:
		return who + " restarts with nothing in memory"
	case actReload:
		return who + " reloads with the next peers"
	case actCut:
		return who + " is cut off"
	case actHeal:
		return "the cut heals"
	case actLose:
		return "lost: " + describe(c.m)
	case actDouble:
		return "a copy arrives:"
	case actCancel:
		return who + " gives up"
	}
	return "unknown"
}

// describe formats a message with the times that affect the search.
func describe(m *node.Message) string {
	text := fmt.Sprintf("%s -> %s  %v  ", m.From, m.To, m)
	if m.Type.FromMember() {
		return text + fmt.Sprintf("(session %d, echo %v, votes %v)", m.Session, moment(m.Echo), m.Vote)
	}
	return text + fmt.Sprintf("(sent %v)", moment(m.Sent))
}
