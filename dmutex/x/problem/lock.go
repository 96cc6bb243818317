package problem

import (
	"fmt"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/explain"
)

// AwaitsStartup reports whether the lock is unavailable only because members are in their startup
// wait.
func AwaitsStartup(l *status.Lock) bool {
	return !l.Available && len(l.Starting) > 0 && len(l.Starting) == len(l.Missing)
}

// WhyUnavailable explains in one sentence why nobody can acquire the lock. It returns an empty
// string if the lock is available.
func WhyUnavailable(l *status.Lock) string {
	if l.Available {
		return ""
	}
	if l.Diagnosis != "" {
		return "cannot be acquired: " + l.Diagnosis
	}
	if AwaitsStartup(l) {
		return "cannot be acquired yet: " + explain.Startup(l.Starting, time.Duration(l.StartupWait))
	}
	text := fmt.Sprintf("cannot be acquired: %s %s missing",
		strings.Join(l.Missing, ", "), explain.Plural(len(l.Missing), "is", "are"))
	if n := len(l.Needed); 0 < n && n < len(l.Missing) {
		verb := explain.Plural(n, "comes", "come")
		text += fmt.Sprintf("; it is enough if %s %s back", strings.Join(l.Needed, " and "), verb)
	}
	return text
}
