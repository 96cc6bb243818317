package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/cmd/internal/supervise/systemd"
)

const (
	// serviceName is the systemd unit of the Debian package.
	serviceName = "dmutex-agent"
	// serviceVariable marks a check that runs with the user and the sandbox of the service.
	serviceVariable = EnvPrefix + "IN_SERVICE"
)

// Check validates the settings without starting an agent. It resolves host names, and compares the
// settings with those of this node's agent if that is running.
//
// If this host has the systemd service, and opts has no settings other than the service's file,
// Check uses the settings, the user and the sandbox of that service. Only root can do that. In all
// other cases, Check uses those of this process.
func Check(ctx context.Context, opts Options) *Report {
	if os.Getenv(serviceVariable) != "" {
		return checkProcess(ctx, opts, serviceName)
	}
	unit := systemd.ReadUnit(ctx, serviceName)
	if unit == nil || opts.hasOwnSettings() {
		return checkProcess(ctx, opts, "")
	}
	obstacle := whyUncheckable(unit)
	if obstacle != nil && opts.File == "" {
		return failedReport(obstacle)
	}
	if obstacle == nil {
		if r := checkService(ctx, unit, opts.File); r != nil {
			return r
		}
	}
	r := checkProcess(ctx, opts, "")
	if obstacle != nil && unit.Mentions(opts.File) {
		r.Warnings = append(r.Warnings, obstacle.Error())
	}
	return r
}

// hasOwnSettings reports whether the options describe another agent than the service. Most
// variables do not count, because a shell also sets them for the other commands.
func (o Options) hasOwnSettings() bool {
	own := o.Dev || os.Getenv(Variable("peers")) != ""
	settingFlags().VisitAll(func(setting *pflag.Flag) { own = own || o.Flags.Changed(setting.Name) })
	return own
}

// whyUncheckable returns an error if this process cannot check the service.
func whyUncheckable(unit *systemd.Unit) error {
	if os.Geteuid() != 0 {
		return errors.New("only root can check the service " + serviceName + `: run "sudo dmutex agent --check"`)
	}
	// Any other program might ignore --check, and start a second agent.
	words := strings.Fields(unit.Command)
	runsAgent := len(words) >= 2 && filepath.Base(words[0]) == "dmutex" && words[1] == "agent"
	if !runsAgent {
		return errors.New("cannot check the service " + serviceName + ", " +
			`because its ExecStart is not "dmutex agent": run --check with the user and the settings of that service`)
	}
	return nil
}

// checkService runs the check with the command, the environment, the user and the sandbox of the
// service. It returns nil if file is neither empty nor the service's configuration file.
func checkService(ctx context.Context, unit *systemd.Unit, file string) *Report {
	r := new(Report)
	out, err := unit.Run(ctx, "--check --json", serviceVariable+"=1")
	if err == nil {
		err = json.Unmarshal(out, r)
	}
	if err != nil {
		if file != "" && !unit.Mentions(file) {
			return nil
		}
		return failedReport(fmt.Errorf("the service %s would not start: %w", serviceName, err))
	}
	if file != "" && !isSameFile(file, r.File) {
		return nil
	}
	if unit.Stale {
		r.Warnings = append(r.Warnings,
			"the files of the unit "+serviceName+` have changed: run "systemctl daemon-reload", and check again`)
	}
	if len(r.Errors) > 0 {
		r.Hints = append(r.Hints, r.sandboxHints()...)
	}
	return r
}

// failedReport returns the report of a check that could not begin.
func failedReport(err error) *Report {
	return &Report{
		Settings: []Setting{},
		Warnings: []string{},
		Hints:    []string{},
		Errors:   console.Messages(err),
	}
}

// sandboxHints explains the errors about paths that root can see, but the packaged unit hides. The
// service itself only learns that such a path is missing or forbidden.
func (r *Report) sandboxHints() (hints []string) {
	hiddenBy := map[string]string{
		"/home":     "ProtectHome",
		"/root":     "ProtectHome",
		"/run/user": "ProtectHome",
		"/tmp":      "PrivateTmp",
		"/var/tmp":  "PrivateTmp",
	}
	for word := range strings.FieldsSeq(strings.Join(r.Errors, " ")) {
		path := strings.Trim(word, `:;,"`)
		target, err := filepath.EvalSymlinks(path)
		for dir, option := range hiddenBy {
			if err == nil && strings.HasPrefix(target, dir+"/") {
				hint := fmt.Sprintf("%s= in the unit hides %s from the service: move it out of %s", option, target, dir)
				hints = append(hints, hint)
			}
		}
	}
	slices.Sort(hints)
	return slices.Compact(hints)
}

func isSameFile(a, b string) bool {
	first, err1 := os.Stat(a)
	second, err2 := os.Stat(b)
	same := err1 == nil && err2 == nil && os.SameFile(first, second)
	return same || a == b
}
