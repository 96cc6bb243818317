package status

// Problem is a lasting condition that an operator should know about.
type Problem struct {
	// Code names the condition for programs, such as "disk_failing". The log, the events and the
	// metric dmutex_warnings use the same codes, which docs/reference/CODES.md lists. Later versions
	// may add some.
	Code string `json:"code"`
	// Node is the member that has found the problem. It is empty for the node of the status itself.
	Node string `json:"node,omitempty"`
	// Members are the nodes that the problem concerns. Another member names four at most.
	Members []string `json:"members,omitempty"`
	// Text says to a person what is wrong. Its wording may change.
	Text string `json:"text"`
	// Advice gives the details, and says what to do. It may be empty, and its wording may change.
	Advice string `json:"advice,omitempty"`
}

// String returns the text and the advice as one sentence.
func (p Problem) String() string {
	if p.Advice == "" {
		return p.Text
	}
	return p.Text + ": " + p.Advice
}

// Health rates a cluster in one word. The values are those that Consul's health checks use.
type Health string

// The ratings of a cluster.
const (
	// HealthPassing means that all members are up, and that locks, fencing tokens, values and jobs
	// work through the inspecting node.
	HealthPassing Health = "passing"
	// HealthWarning means that something is wrong, but locks can be acquired now or after a
	// startup wait.
	HealthWarning Health = "warning"
	// HealthCritical means that locks cannot be acquired through the inspecting node.
	HealthCritical Health = "critical"
)
