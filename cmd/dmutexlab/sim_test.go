package main

import (
	"strings"
	"testing"
)

func TestSimReceivesItsFlagsAndSetsTheExitStatus(t *testing.T) {
	for _, c := range []struct {
		args, want string
		status     int
	}{
		{"sim run --seeds 1 --first 3", "PASS", 0},
		{"sim --help", "dmutexlab sim [command]", 0},
		{"sim run --seeds 0", "--seeds", exitUsage},
	} {
		var out strings.Builder
		status := run(strings.Fields(c.args), &out, &out)
		if status != c.status || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: status %d, want %d and %q in:\n%s", c.args, status, c.status, c.want, &out)
		}
	}
}
