package cli

import (
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/treequorum/dmutex/dmutex"
)

// newVersionCommand is an alias of --version, because many programs have such a command.
func newVersionCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Show the version of this program",
		Example: "  dmutex version",
		Args:    usageArgs(cobra.NoArgs),
		Run:     func(cmd *cobra.Command, _ []string) { fmt.Fprintln(cmd.OutOrStdout(), "dmutex", cmd.Root().Version) },
	}
}

// versionText returns the version that this program reports to its peers, followed by the details
// of its build.
func versionText() string {
	settings := make(map[string]string)
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			settings[s.Key] = s.Value
		}
	}
	return describeVersion(dmutex.Version(), settings)
}

// describeVersion formats a version with the toolchain's build settings. A version is a release
// unless it is a pseudo-version, ends in +dirty, or is (devel).
func describeVersion(version string, settings map[string]string) string {
	var details []string
	if !regexp.MustCompile(`^v\d+\.\d+\.\d+(-[a-z]+\.?\d*)?$`).MatchString(version) {
		details = append(details, "not a release")
	}
	if commit := settings["vcs.revision"]; commit != "" {
		day, _, _ := strings.Cut(settings["vcs.time"], "T")
		details = append(details, "commit "+commit[:min(12, len(commit))], day)
	}
	details = append(details, runtime.Version(), runtime.GOOS+"/"+runtime.GOARCH)
	return version + " (" + strings.Join(details, ", ") + ")"
}
