//go:build slow

package simcmd

import (
	"strings"
	"testing"
)

// Each command builds the program again, because this build contains no mutants.
func TestMutantFlag(t *testing.T) {
	for _, c := range []struct {
		args, want string
		status     int
	}{
		{"scenario deaf --mutant", "FAIL, as expected", 0},
		{"scenario token --restart m00@999 --mutant=StartupWaitNotSaved", "FAIL, as expected", 0},
		{"replay --seed 1 --profile restarts --mutant=ManyGrants", "--mutant=ManyGrants --trace", 1},
	} {
		var out strings.Builder
		if status := Main(strings.Fields(c.args), &out, &out); status != c.status || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: status %d, want %d and %q in:\n%s", c.args, status, c.status, c.want, out.String())
		}
	}
}
