package status

import "time"

// Job is the last successful run of a job of dmutex.Node.DoOnce or "dmutex lock --once". Its times
// are readings of the wall clock of the host that ran the job.
type Job struct {
	// Name is the name of the job's lock.
	Name string `json:"name"`
	// Host is the name of the node through which the job ran.
	Host string `json:"host"`
	// Asked is when the run was requested, before it waited for the lock.
	Asked time.Time `json:"asked"`
	// Began is when the run began.
	Began time.Time `json:"began"`
	// Ended is when the run ended.
	Ended time.Time `json:"ended"`
}

// JobCheck is the decision whether a job is due.
type JobCheck struct {
	// Due reports whether the caller must run the job.
	Due bool `json:"due"`
	// Last is the job's last success. It is zero if there is none, or if it was ignored.
	Last Job `json:"last,omitzero"`
	// Warning describes a wrong clock that has affected the decision. It is usually empty.
	Warning string `json:"warning,omitempty"`
}
