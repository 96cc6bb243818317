package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// locksText renders the list of locks.
func locksText(c *status.Cluster) string {
	text := annotatedLocks(c, console.Table(holderRows(c.Locks...)))
	if slices.ContainsFunc(c.Locks, func(l status.Lock) bool { return l.Diagnosis != "" }) {
		return text // The note of that lock has the advice.
	}
	return text + membershipObstacleText(c)
}

// annotatedLocks adds notes to the table of the locks, or replaces it if it is empty.
func annotatedLocks(c *status.Cluster, text string) string {
	var notes strings.Builder
	for _, l := range c.Locks {
		if why := problem.WhyUnavailable(&l); why != "" {
			notes.WriteString(line("%s %s", l.Name, why))
		}
	}
	if c.Truncated || c.Omitted > 0 {
		notes.WriteString("there are more locks than are shown; name one to see it\n")
	}
	switch {
	case len(c.Locks) == 0 && c.NoQuorum:
		text = "the holders of locks are unknown: no quorum\n"
	case len(c.Locks) == 0 && !c.Truncated:
		text = "no lock has a holder or a waiter\n"
	case c.NoQuorum:
		text += "the holders of other locks are unknown: no quorum\n"
	}
	return text + notes.String()
}

// holderRows returns one row for each holder. The name of a lock appears only in its first row.
func holderRows(locks ...status.Lock) [][]string {
	rows := [][]string{{"LOCK", "HOLDER", "AGENT", "KIND", "FOR", "WAITING", "PID", "FENCING TOKEN", "LABEL"}}
	var callers []status.Caller
	for _, l := range locks {
		name := l.Name
		waiting := fmt.Sprint(l.Waiting)
		if len(l.Holders) == 0 {
			rows = append(rows, []string{name, "-", "-", "-", "-", waiting, "-", "-", "-"})
		}
		for _, h := range l.Holders {
			kind := cmp.Or(kindText(&h.Caller), "exclusive")
			rows = append(rows, []string{
				name, holderName(&h), h.Node, kind, h.Since.String(), waiting,
				cell(h.PID), cell(h.Token), cell(h.Label),
			})
			callers = append(callers, h.Caller)
			// Only the first row of a lock shows its name and its waiters.
			name = ""
			waiting = ""
		}
	}
	return withoutPlainColumns(rows, callers)
}

func waitersTable(waiters []status.Waiter) string {
	rows := [][]string{{"POSITION", "HOST", "AGENT", "KIND", "WAITING", "PID", "LABEL"}}
	var callers []status.Caller
	for _, w := range waiters {
		kind := cmp.Or(kindText(&w.Caller), "exclusive")
		rows = append(rows, []string{
			fmt.Sprint(w.Position), w.Host, w.Node, kind, w.Since.String(), cell(w.PID), cell(w.Label),
		})
		callers = append(callers, w.Caller)
	}
	return console.Table(withoutPlainColumns(rows, callers))
}

// withoutPlainColumns omits the column AGENT if every caller's node has the name of its host. It
// omits the column KIND if all callers use a mutex.
func withoutPlainColumns(rows [][]string, callers []status.Caller) [][]string {
	if !slices.ContainsFunc(callers, func(c status.Caller) bool { return explain.Host(c.Node) != c.Host }) {
		deleteColumns(rows, "AGENT")
	}
	if !slices.ContainsFunc(callers, func(c status.Caller) bool { return !c.Exclusive() }) {
		deleteColumns(rows, "KIND")
	}
	return rows
}

// kindText describes a reader or the caller of a semaphore. It is empty for the caller of a mutex.
func kindText(c *status.Caller) string {
	switch {
	case c.Shared:
		return "shared"
	case c.Slot > 0:
		return fmt.Sprintf("slot %d of %d", c.Slot, c.Limit)
	case c.Limit > 0:
		return fmt.Sprintf("limit %d", c.Limit)
	}
	return ""
}

// holderText describes a holder by its host. It adds the holder's kind, label, process ID and agent
// where they apply.
func holderText(h *status.Holder) string {
	details := []string{kindText(&h.Caller), h.Label}
	if h.PID != 0 {
		details = append(details, fmt.Sprint("pid ", h.PID))
	}
	if explain.Host(h.Node) != h.Host {
		details = append(details, "agent "+h.Node)
	}
	details = slices.DeleteFunc(details, func(d string) bool { return d == "" })
	if len(details) == 0 {
		return h.Host
	}
	return h.Host + " (" + strings.Join(details, ", ") + ")"
}

// holderName returns the holder's host, in parentheses if the holder is first in the queue but not
// known to hold the lock.
func holderName(h *status.Holder) string {
	if h.Holds {
		return h.Host
	}
	return "(" + h.Host + ")"
}

// lockText renders one lock with all its waiters.
func lockText(l *status.Lock) string {
	var b strings.Builder
	switch {
	case len(l.Holders) > 0:
		b.WriteString(console.Table(holderRows(*l)))
		for _, h := range l.Holders {
			whose := ""
			if len(l.Holders) > 1 {
				whose = ", held by " + holderText(&h)
			}
			if h.SteppingDown {
				whose += ", asked to step down"
			}
			b.WriteString(line("lease %s, granted by %s%s", h.LeaseID, strings.Join(h.Granted, ", "), whose))
		}
	case !l.Available:
		b.WriteString(line("the holder of %s is unknown: no quorum", l.Name))
	case l.Waiting == 0:
		b.WriteString(line("%s is free", l.Name))
	default:
		b.WriteString(line("%s has no known holder", l.Name))
	}
	if len(l.Waiters) > 0 {
		b.WriteString(waitersTable(l.Waiters))
	}
	if more := l.Waiting - len(l.Waiters); more > 0 {
		b.WriteString(line("and %d more", more))
	}
	switch why := problem.WhyUnavailable(l); {
	case why != "":
		b.WriteString(line("%s %s", l.Name, why))
	case l.Diagnosis != "":
		b.WriteString(line("%s", l.Diagnosis))
	case len(l.Missing) > 0:
		b.WriteString(line("down or starting: %s", strings.Join(l.Missing, ", ")))
	}
	return b.String()
}
