package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

func read(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// unitKeys reads the sections of a unit file.
func unitKeys(t testing.TB, text string) map[string]string {
	t.Helper()
	keys := make(map[string]string)
	section := ""
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		key, value, ok := strings.Cut(line, "=")
		switch {
		case line == "", strings.HasPrefix(line, "#"):
		case strings.HasPrefix(line, "[") && strings.HasSuffix(line, "]"):
			section = line
		case !ok || section == "":
			t.Errorf("%q is no line of a unit", line)
		default:
			if _, twice := keys[section+key]; twice {
				t.Errorf("%s %s is there twice", section, key)
			}
			keys[section+key] = value
		}
	}
	return keys
}

func testUnit(t testing.TB, bin string) {
	t.Helper()
	text := read(t, "cmd/dmutex/packaging/dmutex-agent.service")
	keys := unitKeys(t, text)
	for key, want := range map[string]string{
		"[Service]Type": "notify", "[Service]NotifyAccess": "main", "[Service]ExecReload": `/bin/sh -c 'kill -HUP "$MAINPID"'`,
		"[Service]RestartPreventExitStatus": "64", "[Service]NoNewPrivileges": "yes", "[Service]ProtectSystem": "strict",
		"[Install]WantedBy": "multi-user.target", "[Service]StateDirectory": "dmutex",
	} {
		if keys[key] != want {
			t.Errorf("%s is %q, want %q", key, keys[key], want)
		}
	}
	if _, err := time.ParseDuration(keys["[Service]WatchdogSec"]); err != nil {
		t.Errorf("no watchdog: %v", err)
	}
	const longest = 5*time.Minute + 30*time.Second + 5*time.Second // T, holds, node: how long an agent may take to close
	if stop, err := time.ParseDuration(keys["[Service]TimeoutStopSec"]); err != nil || stop <= longest {
		t.Errorf("systemd waits %v, an agent may take %v: %v", stop, longest, err)
	}
	args := strings.Fields(strings.ReplaceAll(keys["[Service]ExecStart"], "/etc/dmutex/agent.toml", packagedSettings(t, bin)))
	run(t, root, filepath.Join(bin, "dmutex"), append(args[1:], "--check")...)

	analyze, err := exec.LookPath("systemd-analyze")
	if err != nil {
		t.Log("systemd-analyze is not on this machine: the unit was not verified by systemd")
		return
	}
	unit := filepath.Join(t.TempDir(), "dmutex-agent.service")
	verified := strings.ReplaceAll(text, "ExecStart=dmutex", "ExecStart="+filepath.Join(bin, "dmutex"))
	if err := os.WriteFile(unit, []byte(verified), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(analyze, "verify", "--man=no", unit).CombinedOutput() // it may be unhappy with the machine
	if err != nil {
		t.Logf("systemd-analyze: %v\n%s", err, out)
	}
	if strings.Contains(string(out), "dmutex-agent.service:") {
		t.Errorf("systemd does not like it:\n%s", out)
	}
}

// What an operator gets wrong is said at once, and stops nobody else.
func testMistakes(t *testing.T, bin string) {
	t.Helper()
	needMachines(t)
	checkScript(t, bin, `
exec 2>&1
dmutex keygen --ca keys --days 9 --member h1.example.net,h2.example.net,h3.example.net >made
scp keys/h1.example.net/* h2:/etc/dmutex/
ssh h2 bash -u <<'END'
echo 'peers = ["h1.example.net", "h2.example.net", "h3.example.net"]' >/etc/dmutex/agent.toml
echo 'keys = "/etc/dmutex"' >>/etc/dmutex/agent.toml
dmutex agent --check --config /etc/dmutex/agent.toml
# prints: fault: these are the keys of h1.example.net, and this machine is h2.example.net: copy the folder keys/h2.example.net here
dmutex agent --config /etc/dmutex/agent.toml
echo "it ended with $?"
# prints: dmutex: cannot start: these are the keys of h1.example.net
# prints: it ended with 64
END
scp keys/h2.example.net/* h2:/etc/dmutex/
ssh h2 bash -eu <<'END'
sed -i s/h3/h33/ /etc/dmutex/agent.toml
dmutex agent --check --config /etc/dmutex/agent.toml
# prints: warning: h33.example.net cannot be
# prints: warning: the certificate of this node, or of its authority, expires soon
# prints: the configuration is valid, and the certificate until 2
systemctl enable --now dmutex-agent
until dmutex status | grep expires; do sleep 0.1; done
# prints: The certificate of this agent expires in 8 days; 
END
`)
}

// packagedSettings is the file of the Debian package as somebody leaves it who does what it says.
func packagedSettings(t testing.TB, bin string) string {
	t.Helper()
	dir := t.TempDir()
	run(t, dir, filepath.Join(bin, "dmutex"), "keygen", "--ca", "keys", "--member", "h1.example.net")
	text := strings.NewReplacer("#peers", "peers", "/etc/dmutex", dir+"/keys/h1.example.net").Replace(read(t, "cmd/dmutex/packaging/agent.toml"))
	config := filepath.Join(dir, "agent.toml")
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return config
}

// What the pods are given is a right configuration, with the keys that the file says
// to make and in the modes that it gives them.
func testKubernetes(t testing.TB, bin string) {
	t.Helper()
	text := read(t, "docs/kubernetes/dmutex.yaml")
	for _, want := range []string{
		"podManagementPolicy: Parallel", "clusterIP: None", "publishNotReadyAddresses: true", "kind: PodDisruptionBudget",
		"path: /healthz", "path: /readyz", "defaultMode: 0440", "terminationGracePeriodSeconds: 43",
		"volumeClaimTemplates:", "mountPath: /state", `= "/state"`,
	} {
		if !strings.Contains(text, want) {
			t.Errorf("it lacks %q", want)
		}
	}
	if strings.Contains(text, "\t") {
		t.Error("it has a tab, which YAML refuses")
	}
	dir := t.TempDir()
	for line := range strings.Lines(text) {
		if command, ok := strings.CutPrefix(line, "#   dmutex "); ok {
			run(t, dir, filepath.Join(bin, "dmutex"), strings.Fields(command)...)
		}
	}
	mountSecrets(t, dir, text)
	_, toml, _ := strings.Cut(text, "agent.toml: |\n")
	toml, _, _ = strings.Cut(toml, "---")
	config := filepath.Join(dir, "agent.toml")
	if err := os.WriteFile(config, []byte(strings.ReplaceAll(toml, "/keys", dir+"/mounted/keys")), 0o600); err != nil {
		t.Fatal(err)
	}
	_, args, _ := strings.Cut(text, "args:\n")
	args, _, _ = strings.Cut(args, "env:")
	for _, pod := range []string{"dmutex-0", "dmutex-1", "dmutex-2"} {
		given := strings.NewReplacer("$(POD_NAME)", pod, "/config/agent.toml", config, "/keys", dir+"/mounted/keys").Replace(args)
		call := []string{"agent", "--check"}
		for line := range strings.Lines(given) {
			line, _, _ = strings.Cut(line, " #")
			if arg := strings.TrimPrefix(strings.TrimSpace(line), "- "); arg != "" {
				call = append(call, arg)
			}
		}
		out := run(t, dir, filepath.Join(bin, "dmutex"), call...)
		if !strings.Contains(out, "the configuration is valid") || len(call) != 4 {
			t.Errorf("%q: %s", call, out)
		}
	}
}

// mountSecrets makes the secrets that the file says to make of files in dir, and puts them
// below dir/mounted where its pods have them.
func mountSecrets(t testing.TB, dir, text string) {
	t.Helper()
	from := make(map[string]string)
	for _, secret := range regexp.MustCompile(`create secret generic (\S+) --from-file=(\S+)`).FindAllStringSubmatch(text, -1) {
		from[secret[1]] = filepath.Join(dir, secret[2])
	}
	volumes := make(map[string]string)
	for _, volume := range regexp.MustCompile(`{name: (\S+), secret: {secretName: (\S+), defaultMode: 0440}}`).FindAllStringSubmatch(text, -1) {
		volumes[volume[1]] = from[volume[2]]
	}
	for _, mount := range regexp.MustCompile(`{name: (\S+), mountPath: (/keys/\S+), readOnly: true}`).FindAllStringSubmatch(text, -1) {
		at := filepath.Join(dir, "mounted", mount[2])
		run(t, dir, "mkdir", "-p", at)
		run(t, dir, "sh", "-c", `if [ -d "$0" ]; then cp "$0"/* "$1"; else cp "$0" "$1"; fi && chmod 440 "$1"/*`, volumes[mount[1]], at)
	}
}
