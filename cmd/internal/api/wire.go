package api

// Status is the answer of GET /v1/status: what the node knows without asking others.
type Status struct {
	Version  int               `json:"version"`
	Name     string            `json:"name"`
	Address  string            `json:"address,omitempty"`
	Ready    bool              `json:"ready"`
	Reason   string            `json:"reason,omitempty"` // why it is not ready
	TTLMS    int64             `json:"ttl_ms"`
	Members  []Member          `json:"members"`
	Lists    Lists             `json:"lists"`
	Settings *Settings         `json:"settings,omitempty"`
	Stats    map[string]uint64 `json:"stats"`
	Holds    int               `json:"holds"` // holds and waits of this interface
}

// Settings are those of a running agent that "dmutex agent --check" compares with new ones.
type Settings struct {
	Peers         map[string]string `json:"peers"` // addresses by name, as of the last reload
	State         string            `json:"state,omitempty"`
	MaxClockDrift float64           `json:"max_clock_drift"`
}
