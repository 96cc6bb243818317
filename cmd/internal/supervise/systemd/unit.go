package systemd

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// runtimeUnits is the directory of the units that last until the next boot. It exists only while
// systemd manages the host.
const runtimeUnits = "/run/systemd/system"

// runOnce turns the section [Service] of any unit into one that runs a single command. Its
// arguments are the command, a variable, and a directory for the output.
const runOnce = `Type=oneshot
Restart=no
RemainAfterExit=no
WatchdogSec=0
TimeoutStartSec=60s
PIDFile=
RuntimeDirectoryPreserve=yes
ExecCondition=
ExecStartPre=
ExecStartPost=
ExecStop=
ExecStopPost=
ExecStart=
ExecStart=-%s
Environment=%s
StandardOutput=file:%[3]s/stdout
StandardError=file:%[3]s/stderr
[Unit]
Description=Check of the settings of a service
CollectMode=inactive-or-failed
`

// Unit is a system service, as its file and its drop-ins describe it.
type Unit struct {
	Command string // The effective value of ExecStart, without the prefix "-".
	Stale   bool   // The files have changed since systemd has loaded them.

	name    string
	service string // The lines of all sections [Service].
}

// ReadUnit returns the named service, or nil if systemd does not run or has no such service.
func ReadUnit(ctx context.Context, name string) *Unit {
	if _, err := os.Stat(runtimeUnits); err != nil {
		return nil
	}
	text, _ := exec.CommandContext(ctx, "systemctl", "cat", name).Output() // An unknown unit has no text.
	u := parseUnit(name, string(text))
	if u.Command == "" {
		return nil
	}
	stale, _ := exec.CommandContext(ctx, "systemctl", "show", "--value", "--property=NeedDaemonReload", name).Output()
	u.Stale = strings.TrimSpace(string(stale)) == "yes"
	return u
}

// parseUnit parses the output of "systemctl cat".
func parseUnit(name, text string) *Unit {
	u := &Unit{name: name}
	var section, continued string
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") {
			continue
		}
		if start, continues := strings.CutSuffix(line, `\`); continues {
			continued += start + " "
			continue
		}
		line = continued + line
		continued = ""
		switch key, value, _ := strings.Cut(line, "="); {
		case strings.HasPrefix(line, "["):
			section = line
		case section != "[Service]":
		case strings.TrimSpace(key) == "ExecStart":
			u.Command = withoutIgnorePrefix(strings.TrimSpace(value))
		default:
			u.service += line + "\n"
		}
	}
	return u
}

// withoutIgnorePrefix removes "-" from the special characters with which a command begins.
func withoutIgnorePrefix(command string) string {
	rest := strings.TrimLeft(command, "@-:+!")
	return strings.ReplaceAll(strings.TrimSuffix(command, rest), "-", "") + rest
}

// Mentions reports whether the command or another setting of the service contains a path.
func (u *Unit) Mentions(path string) bool {
	path, err := filepath.Abs(path)
	return err == nil && strings.Contains(u.Command+"\n"+u.service, path)
}

// Run runs the service's command once, with further arguments and a further variable of the form
// NAME=VALUE. A temporary unit gives the command the user, the groups, the environment and the
// sandbox of the service, which itself is not affected. Only root may call Run.
//
// Run returns the standard output, whatever the exit status is. It fails if there is no output.
func (u *Unit) Run(ctx context.Context, args, variable string) ([]byte, error) {
	name := u.name + "-check-" + strings.ToLower(rand.Text()[:8])
	dir := filepath.Join("/run", name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	file := filepath.Join(runtimeUnits, name+".service")
	text := "[Service]\n" + u.service + fmt.Sprintf(runOnce, u.Command+" "+args, variable, dir)
	defer func() { _ = os.Remove(file) }() // The next boot removes it at the latest.
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		return nil, err
	}
	_ = exec.CommandContext(ctx, "systemctl", "start", name).Run() // The output shows whether the command has run.
	if out, _ := os.ReadFile(filepath.Join(dir, "stdout")); len(out) > 0 {
		return out, nil
	}
	if out, _ := os.ReadFile(filepath.Join(dir, "stderr")); len(out) > 0 {
		return nil, fmt.Errorf("%.500s", bytes.TrimSpace(out))
	}
	return nil, fmt.Errorf(`systemd cannot run its command: see "journalctl --unit %s" for the cause`, name)
}
