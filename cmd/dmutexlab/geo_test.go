package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func writeMatrix(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "sites.txt")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestGeoReportsOnRegionsAndMatrices(t *testing.T) {
	example := regexp.MustCompile(`(?s)  berlin.*?\n\n`).FindString(geoHelp)
	for _, test := range []struct {
		args []string
		want string
	}{
		{[]string{"eu-west-1", "eu-west-1", "us-east-1"}, `(?s)eu-west-1/2 .*free: dmutex lock +24.3 +1.0 +71.0\n.* locks/s\n`},
		{[]string{"--matrix", writeMatrix(t, example)}, `(?s)berlin dublin virginia.*free: dmutex lock +40.0 +25.0 +70.0\n`},
		{[]string{"--matrix", writeMatrix(t, example)}, `at berlin +25.0 .*\n +at dublin +25.0 .*\n +at virginia +70.0 `},
		{[]string{"--matrix", writeMatrix(t, example), "--nearest-down"}, `at berlin +95.0 .*\n +at dublin +70.0 .*\n +at virginia +95.0 `},
	} {
		status, stdout, stderr := runInProcess(append([]string{"geo", "--samples", "1"}, test.args...)...)
		if status != 0 || !regexp.MustCompile(test.want).MatchString(stdout) {
			t.Errorf("%v: got status %d and\n%s%swant 0 and %s", test.args, status, stdout, stderr, test.want)
		}
	}
}

func TestGeoFailsIfTheTTLIsTooShort(t *testing.T) {
	status, _, stderr := runInProcess("geo", "--ttl", "200ms", "eu-west-1", "sa-east-1", "ap-southeast-2")
	if status != exitFailure || !strings.Contains(stderr, "choose a longer TTL") || !strings.Contains(stderr, "seed 1") {
		t.Errorf("got status %d and %q, want %d with the seed and advice", status, stderr, exitFailure)
	}
}
