package agent

import "path/filepath"

// settingAgainstRestart returns a setting whose change in the configuration file would make the
// next agent reject this agent's checkpoint. It returns an empty string if there is none.
//
// Errors in the file prove nothing, because the next agent may be a version with more settings.
func (c *config) settingAgainstRestart() string {
	if c.File == "" || checkRegular(c.File) != nil {
		return ""
	}
	next, err := read(c.Options)
	if err != nil {
		return ""
	}
	for _, setting := range []string{"ttl", "max-clock-drift", "cluster"} {
		if next.parsed[setting] != c.parsed[setting] {
			return setting
		}
	}
	// The file may now state the name or the directory that this agent has derived by itself.
	switch n := &next.node; {
	case n.Name != "" && n.Name != c.node.Name:
		return "name"
	case n.StateDir != "" && filepath.Clean(n.StateDir) != filepath.Clean(c.node.StateDir):
		return "state"
	}
	return ""
}
