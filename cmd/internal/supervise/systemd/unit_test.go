package systemd

import "testing"

func TestParseUnitAppliesDropIns(t *testing.T) {
	u := parseUnit("x", `# /usr/lib/systemd/system/x.service
[Unit]
Conflicts=y.service
[Service]
ExecStart=old
User=x
[Install]
WantedBy=z
# /etc/systemd/system/x.service.d/override.conf
[Service]
ExecStart=
ExecStart = new \
; A comment may interrupt a continued line.
  --config /etc/x.toml
Group=y
`)
	if u.Command != "new  --config /etc/x.toml" || u.service != "User=x\nGroup=y\n" {
		t.Errorf("got the command %q and the settings %q", u.Command, u.service)
	}
}

// Run adds the prefix "-", and systemd rejects a command that has it twice.
func TestParseUnitOmitsThePrefixThatIgnoresFailures(t *testing.T) {
	for command, want := range map[string]string{"-/bin/a-b -c": "/bin/a-b -c", "+-/bin/a": "+/bin/a", "/bin/a-b -c": "/bin/a-b -c"} {
		if got := parseUnit("x", "[Service]\nExecStart="+command).Command; got != want {
			t.Errorf("%q: got %q, want %q", command, got, want)
		}
	}
}
