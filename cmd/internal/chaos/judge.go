package chaos

import (
	"fmt"
	"slices"
	"time"
)

// Ending says how a hold was over for the judge.
type Ending uint8

// The endings.
const (
	Inside  Ending = iota // not over yet
	Left                  // the process said so, and was acknowledged
	Expired               // the last deadline told had passed before it left
	Died                  // the process ended inside
)

// Hold is what a [Judge] knows of one time that a process had the lock. All
// moments are readings of CLOCK_BOOTTIME, which all processes of a machine share.
type Hold struct {
	Process  int           // number of the process; a restarted one gets a new number
	Seq      uint64        // counts the holds of that process
	Call     time.Duration // when it called Lock
	Had      time.Duration // when Lock returned
	Entered  time.Duration // when the judge read that it is inside
	Deadline time.Duration // last deadline told; the lock is not held from then on
	Over     time.Duration // when it was out: left, dead, or past its deadline
	Ending   Ending

	// Of a hold past its deadline: who entered first since then. A renewal that
	// the process sent before, and that is read late, shows whether they met.
	nextHad time.Duration
	nextBy  int
}

// Judge decides whether two processes ever had one lock at the same time, and whether
// its fencing tokens rose. It trusts the processes to say when they have it, and
// nothing of the cluster. A process waits for the judge's word after its enter and
// after its leave, both inside its hold: whoever gets the lock next can only say so
// afterwards. So the judge's order is that of the holds, and an overlap that it
// sees is real.
//
// A Judge does no I/O and reads no clock. One goroutine uses it at a time.
type Judge struct {
	onOver  func(Hold)
	current []Hold // who is inside; more than one after an overlap
	late    []Hold // past their deadline, and not heard of since

	lastOver    time.Duration // latest end of any hold
	lastOverBy  int           // and whose it was
	lastEnterBy int           // process of the latest enter, -1 before the first
	lastToken   uint64        // the highest so far

	counts Counts
}

// Counts are what a [Judge] has seen so far.
type Counts struct {
	Acquisitions int     `json:"acquisitions"` // enters
	Handovers    int     `json:"handovers"`    // enters by another process than the one before
	Overlaps     int     `json:"overlaps"`     // enters into, and renewals beyond, the hold of another
	Expired      int     `json:"expired"`      // holds whose process came out after their deadline
	Tokens       int     `json:"tokens"`       // fencing tokens told
	TokenFaults  int     `json:"token_faults"` // tokens that were not above all before
	First        Meeting `json:"-"`            // the first overlap
}

// Meeting is one overlap: who was seen inside together.
type Meeting struct{ Process, Other int }

// NewJudge returns a judge that has seen nothing. It calls onOver, when that is
// not nil, with each hold that is over, in the order in which it hears of their
// ends.
func NewJudge(onOver func(Hold)) *Judge {
	return &Judge{onOver: onOver, lastOverBy: -1, lastEnterBy: -1}
}

// Counts returns what the judge has seen so far.
func (j *Judge) Counts() Counts { return j.counts }

// Enter takes note that h's process has the lock since h.Had, and counts one
// overlap when another still had it then. The error means that the process does
// not keep to the rules of the pipe, and that it allows no verdict.
func (j *Judge) Enter(h Hold) error {
	for _, list := range [][]Hold{j.current, j.late} {
		for _, c := range list {
			if c.Process == h.Process {
				return fmt.Errorf("process %d entered hold %d without leaving hold %d", h.Process, h.Seq, c.Seq)
			}
		}
	}
	// Nobody has it later than the judge read it, whatever the process's clock says.
	h.Had = min(h.Had, h.Entered)
	h.Ending = Inside
	j.expire(h.Had)
	switch {
	case len(j.current) > 0:
		j.overlap(h, j.current[0].Process)
	case h.Had < j.lastOver:
		j.overlap(h, j.lastOverBy) // the other is out by now, but was not then
	}
	for i := range j.late {
		if j.late[i].nextBy < 0 {
			j.late[i].nextHad, j.late[i].nextBy = h.Had, h.Process
		}
	}
	if j.lastEnterBy >= 0 && j.lastEnterBy != h.Process {
		j.counts.Handovers++
	}
	j.lastEnterBy = h.Process
	j.counts.Acquisitions++
	j.current = append(j.current, h)
	return nil
}

// Renew moves the deadline of a hold on. When the judge took the hold for
// expired already, it was not: then somebody may have entered in the meantime.
func (j *Judge) Renew(process int, seq uint64, deadline time.Duration) {
	if i := find(j.current, process, seq); i >= 0 {
		j.current[i].Deadline = max(j.current[i].Deadline, deadline)
		return
	}
	i := find(j.late, process, seq)
	if i < 0 || deadline <= j.late[i].Deadline {
		return
	}
	h := j.late[i]
	j.late = remove(j.late, i)
	if h.nextBy >= 0 && h.nextHad < deadline {
		j.overlap(h, h.nextBy)
	}
	h.Deadline, h.Ending = deadline, Inside
	j.counts.Expired--
	j.current = append(j.current, h)
}

// Leave ends a hold at now, or at its deadline when that came first. The process
// may unlock only once it knows that leave returned.
func (j *Judge) Leave(process int, seq uint64, deadline, now time.Duration) error {
	j.Renew(process, seq, deadline)
	j.expire(now)
	if i := find(j.current, process, seq); i >= 0 {
		h := j.current[i]
		j.current = remove(j.current, i)
		h.Over, h.Ending = now, Left
		j.close(h)
		return nil
	}
	if i := find(j.late, process, seq); i >= 0 {
		h := j.late[i]
		j.late = remove(j.late, i)
		j.close(h)
		return nil
	}
	return fmt.Errorf("process %d left hold %d, in which it is not", process, seq)
}

// Token takes note of the fencing token of a hold that is not over, and counts a
// fault when it is not above all tokens before. That of a hold past its deadline is
// not judged: the next one may have told its own already.
func (j *Judge) Token(process int, seq, token uint64) {
	if find(j.current, process, seq) < 0 {
		return
	}
	j.counts.Tokens++
	if token <= j.lastToken {
		j.counts.TokenFaults++
	}
	j.lastToken = max(j.lastToken, token)
}

// Death ends what a process held when it died, and reports whether it had the
// lock until then.
func (j *Judge) Death(process int, now time.Duration) bool {
	for i, h := range j.current {
		if h.Process == process {
			j.current = remove(j.current, i)
			h.Over, h.Ending = min(now, h.Deadline), Died
			j.close(h)
			return true
		}
	}
	for i, h := range j.late {
		if h.Process == process {
			j.late = remove(j.late, i)
			j.close(h)
			break
		}
	}
	return false
}

// Holders are the processes that are inside.
func (j *Judge) Holders() []int {
	numbers := make([]int, 0, len(j.current))
	for _, h := range j.current {
		numbers = append(numbers, h.Process)
	}
	return numbers
}

// expire takes those out whose deadline is not after now.
func (j *Judge) expire(now time.Duration) {
	for i, h := range slices.Backward(j.current) { // remove leaves what is before i
		if h.Deadline <= now {
			j.current = remove(j.current, i)
			h.Over, h.Ending, h.nextBy = h.Deadline, Expired, -1
			j.note(h)
			j.counts.Expired++
			j.late = append(j.late, h)
		}
	}
}

// overlap counts, and keeps the first for the report.
func (j *Judge) overlap(h Hold, other int) {
	if j.counts.Overlaps == 0 {
		j.counts.First = Meeting{Process: h.Process, Other: other}
	}
	j.counts.Overlaps++
}

// close passes on a hold that is over.
func (j *Judge) close(h Hold) {
	j.note(h)
	if j.onOver != nil {
		j.onOver(h)
	}
}

func (j *Judge) note(h Hold) {
	if h.Over > j.lastOver {
		j.lastOver, j.lastOverBy = h.Over, h.Process
	}
}

func find(holds []Hold, process int, seq uint64) int {
	for i, h := range holds {
		if h.Process == process && h.Seq == seq {
			return i
		}
	}
	return -1
}

func remove(holds []Hold, i int) []Hold { return slices.Delete(holds, i, i+1) }
