package proxy

import "runtime/debug"

// Version implements dmutex.Version.
func Version() string {
	const path = "github.com/treequorum/dmutex"
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	for _, m := range append(info.Deps, &info.Main) {
		if m.Path == path && m.Replace != nil {
			m = m.Replace
		}
		if m.Path == path && m.Version != "" {
			return m.Version
		}
	}
	return "(devel)"
}
