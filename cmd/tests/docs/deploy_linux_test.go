//go:build slow

package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// testUnit checks the systemd unit of the package.
func testUnit(t testing.TB, bin string) {
	t.Helper()
	text := read(t, "cmd/dmutex/packaging/dmutex-agent.service")
	keys := unitKeys(t, text)
	for key, want := range map[string]string{
		"[Service]Type": "notify", "[Service]NotifyAccess": "exec",
		"[Service]ExecReload":               `/bin/sh -c 'kill -HUP "$MAINPID"'` + "\n" + `/bin/sh -c 'exec dmutex agent --check --config /etc/dmutex/agent.toml >/dev/null'`,
		"[Service]RestartPreventExitStatus": "64", "[Service]NoNewPrivileges": "yes", "[Service]ProtectSystem": "strict",
		"[Install]WantedBy": "multi-user.target", "[Service]StateDirectory": "dmutex", "[Service]StateDirectoryMode": "0700",
		"[Service]Group": "dmutex-users", "[Service]RuntimeDirectory": "dmutex", "[Service]RuntimeDirectoryPreserve": "yes",
	} {
		if keys[key] != want {
			t.Errorf("%s is %q, want %q", key, keys[key], want)
		}
	}
	if _, err := time.ParseDuration(keys["[Service]WatchdogSec"]); err != nil {
		t.Errorf("no watchdog: %v", err)
	}
	// A stopping agent may need the longest lease TTL, the time to drain, and the time to close its
	// node.
	const longest = 5*time.Minute + 30*time.Second + 5*time.Second
	if stop, err := time.ParseDuration(keys["[Service]TimeoutStopSec"]); err != nil || stop <= longest {
		t.Errorf("systemd waits %v, an agent may take %v: %v", stop, longest, err)
	}
	args := strings.Fields(strings.ReplaceAll(keys["[Service]ExecStart"], "/etc/dmutex/agent.toml", packagedSettings(t, bin)))
	run(t, root, filepath.Join(bin, "dmutex"), append(args[1:], "--check")...)

	analyze, err := exec.LookPath("systemd-analyze")
	if err != nil {
		t.Log("systemd-analyze is not installed, so systemd did not verify the unit")
		return
	}
	unit := filepath.Join(t.TempDir(), "dmutex-agent.service")
	verified := strings.ReplaceAll(text, "ExecStart=dmutex", "ExecStart="+filepath.Join(bin, "dmutex"))
	if err := os.WriteFile(unit, []byte(verified), 0o600); err != nil {
		t.Fatal(err)
	}
	// The command can fail because of other units on this machine, so only messages about this unit
	// count.
	out, err := exec.Command(analyze, "verify", "--man=no", unit).CombinedOutput()
	if err != nil {
		t.Logf("systemd-analyze: %v\n%s", err, out)
	}
	if strings.Contains(string(out), "dmutex-agent.service:") {
		t.Errorf("systemd rejects the unit:\n%s", out)
	}
}

// testConfigurationErrors checks that common mistakes of an operator are reported immediately.
func testConfigurationErrors(t *testing.T, bin string) {
	t.Helper()
	needMachines(t)
	checkScript(t, bin, `
exec 2>&1
dmutex keygen --keys keys >keygen.out
scp keys/client/secret h2:/etc/dmutex/
ssh h2 bash -u <<'END'
echo 'peers = ["h1.example.net", "h2.example.net", "h3.example.net"]' >/etc/dmutex/agent.toml
echo 'keys = "/etc/dmutex"' >>/etc/dmutex/agent.toml
dmutex agent --check --config /etc/dmutex/agent.toml
# prints: error: /etc/dmutex/agent.toml:2: keys: this is the clients' secret, but this node is a member
dmutex agent --config /etc/dmutex/agent.toml
echo "exit status $?"
# prints: dmutex: /etc/dmutex/agent.toml:2: keys: this is the clients' secret
# prints: exit status 64
END
scp keys/member/secret h2:/etc/dmutex/
ssh h2 bash -u <<'END'
dmutex agent --config /etc/dmutex/agent.toml
# prints: add the line state = "/var/lib/dmutex" to /etc/dmutex/agent.toml
echo 'state = "/var/lib/dmutex"' >>/etc/dmutex/agent.toml
dmutex agent --check --config /etc/dmutex/agent.toml --name h1.example.net
# prints: this node is named h1.example.net, but this machine is h2.example.net
sed -i s/h3/h33/ /etc/dmutex/agent.toml
dmutex agent --check --config /etc/dmutex/agent.toml
# prints: warning: h33.example.net cannot be
# prints: the configuration is valid
END
`)
}

// packagedSettings edits the configuration file of the Debian package as its comments instruct, and
// returns the path of the result.
func packagedSettings(t testing.TB, bin string) string {
	t.Helper()
	dir := t.TempDir()
	run(t, dir, filepath.Join(bin, "dmutex"), "keygen", "--keys", "keys")
	text := strings.NewReplacer("#peers", "peers", "/var/lib/dmutex", dir+"/state", "/etc/dmutex", dir+"/keys/member").Replace(read(t, "cmd/dmutex/packaging/agent.toml"))
	config := filepath.Join(dir, "agent.toml")
	if err := os.WriteFile(config, []byte(text+`name = "h1.example.net"`), 0o600); err != nil {
		t.Fatal(err)
	}
	return config
}
