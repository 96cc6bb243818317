package cli

import (
	"runtime"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/dmutex"
)

// The second word of the output is the version that "dmutex members" shows.
func TestVersionIsPrinted(t *testing.T) {
	for _, arg := range []string{"--version", "version"} {
		status, stdout, stderr := run(t, arg)
		if status != exitOK || !strings.HasPrefix(stdout, "dmutex "+dmutex.Version()+" (") || !strings.Contains(stdout, runtime.Version()) {
			t.Errorf("%s: status %d, %q, %q; want the version and the toolchain", arg, status, stdout, stderr)
		}
	}
}

func TestOnlyTagsAreReleases(t *testing.T) {
	settings := map[string]string{"vcs.revision": "e99374c3bbcf1c56240cb7174362bf8a1c236112", "vcs.time": "2026-12-17T21:06:35Z"}
	built := runtime.Version() + ", " + runtime.GOOS + "/" + runtime.GOARCH + ")"
	for version, want := range map[string]string{
		"v1.2.3":                               "v1.2.3 (commit e99374c3bbcf, 2026-12-17, ",
		"v1.2.3-rc.1":                          "v1.2.3-rc.1 (commit e99374c3bbcf, 2026-12-17, ",
		"v0.0.0-20261217210635-e99374c3bbcf":   "v0.0.0-20261217210635-e99374c3bbcf (not a release, commit ",
		"v1.2.4-0.20261217210635-e99374c3bbcf": "v1.2.4-0.20261217210635-e99374c3bbcf (not a release, commit ",
		"v1.2.3+dirty":                         "v1.2.3+dirty (not a release, commit ",
	} {
		if got := describeVersion(version, settings); !strings.HasPrefix(got, want) || !strings.HasSuffix(got, built) {
			t.Errorf("%q, want %q and %q", got, want, built)
		}
	}
	if got, want := describeVersion("(devel)", nil), "(devel) (not a release, "+built; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
