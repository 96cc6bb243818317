package docs

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A step without a row could be forgotten before a release.
func TestEveryLongStepHasAResult(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("bash is not on PATH, so .ci/long cannot list its steps")
	}
	list, err := exec.CommandContext(t.Context(), "bash", root+"/.ci/long", "--list").Output()
	if err != nil {
		t.Fatal(err)
	}
	steps := regexp.MustCompile(`(?m)^\S+`).FindAllString(string(list), -1)

	_, section, _ := strings.Cut(read(t, "docs/internals/TESTING.md"), "\n## Latest results\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var rows []string
	for _, row := range regexp.MustCompile("(?m)^\\| `(.*?)` \\|").FindAllStringSubmatch(section, -1) {
		rows = append(rows, row[1])
	}
	if len(steps) == 0 || !slices.Equal(rows, steps) {
		t.Errorf("TESTING.md has results for\n%v\nbut .ci/long has the steps\n%v", rows, steps)
	}
}
