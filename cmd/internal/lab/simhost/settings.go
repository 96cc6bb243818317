package simhost

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Settings are the settings of an agent. A zero field keeps the agent's default, unless its comment
// says otherwise. The API is always on [APIPort].
type Settings struct {
	Name       string
	Peers      string // See [Cluster.Peers].
	Listen     string
	Client     bool
	TTL        time.Duration
	StateDir   string
	Keys       string // The directory of the credentials. Without one, the agent is insecure.
	TokenFile  string // The path of the API tokens. The default is the cluster's [TokenFile].
	Monitoring bool   // The agent opens [MonitoringPort].
	LogLevel   string
	LogFormat  string
}

// WriteSettings writes or replaces the configuration file of the agent on a machine.
func (c *Cluster) WriteSettings(machine string, s Settings) {
	var text strings.Builder
	values := c.valuesOf(machine, s)
	for _, key := range slices.Sorted(maps.Keys(values)) {
		fmt.Fprintf(&text, "%s = %#v\n", key, values[key])
	}
	c.WriteFile(settingsFile(machine), text.String())
}

func settingsFile(machine string) string { return machine + ".toml" }

func (c *Cluster) flagsOf(machine string, s Settings) (flags []string) {
	values := c.valuesOf(machine, s)
	for _, key := range slices.Sorted(maps.Keys(values)) {
		flags = append(flags, fmt.Sprintf("--%s=%v", key, values[key]))
	}
	return flags
}

// valuesOf returns the strings and booleans that differ from the defaults, by their keys.
func (c *Cluster) valuesOf(machine string, s Settings) map[string]any {
	values := map[string]any{
		"name":           s.Name,
		"peers":          s.Peers,
		"listen":         s.Listen,
		"client":         s.Client,
		"state":          s.StateDir,
		"keys":           s.Keys,
		"insecure":       s.Keys == "",
		"api":            c.Addr(machine, APIPort),
		"api-token-file": cmp.Or(s.TokenFile, c.Path(TokenFile)),
		"log-level":      s.LogLevel,
		"log-format":     s.LogFormat,
	}
	if s.TTL != 0 {
		values["ttl"] = s.TTL.String()
	}
	if s.Monitoring {
		values["monitoring"] = c.Addr(machine, MonitoringPort)
	}
	maps.DeleteFunc(values, func(_ string, value any) bool { return value == "" || value == false })
	return values
}
