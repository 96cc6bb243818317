package wire

import (
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// JobQuery selects one part of the list of jobs. It has the parameters of GET /v1/jobs.
type JobQuery struct {
	// Prefix selects the names that begin with it, and Match those for which [Matches] is true.
	Prefix, Match string
	// After is empty for the first part, and otherwise the Next of the previous one.
	After string
	// Limit is the number of jobs that suffices. A node may return more, or fewer if it runs out of time.
	Limit int
	// Survey is how long a node reads on although it has enough jobs.
	Survey time.Duration
	// Cached asks an agent for its copy of the list.
	Cached bool
}

// Matches reports whether a name contains a text, whatever the case of their letters.
func Matches(name, text string) bool {
	return text == "" || strings.Contains(strings.ToLower(name), strings.ToLower(text))
}

// JobList is the response to GET /v1/jobs.
type JobList struct {
	// Jobs are sorted by name. In the copy of an agent, those that need attention come first.
	Jobs []status.Job `json:"jobs"`
	// Next is the name after which the next part begins. It is empty in the last part.
	Next string `json:"next,omitempty"`
	// Omitted is the number of further jobs that the limit has left out.
	Omitted int `json:"omitted,omitempty"`
	// Attention is a phrase that names the jobs that need attention, including omitted ones.
	Attention string `json:"attention,omitempty"`
	// Incomplete reports that Omitted and Attention may be wrong, because not all jobs were read recently.
	Incomplete bool `json:"incomplete,omitempty"`
}
