package agent

import (
	"os"
	"testing"
)

func TestSettingsThatRuleOutACleanRestart(t *testing.T) {
	const common = "peers = [\"a\", \"b\"]\n"
	for file, want := range map[string]string{
		``:                      "",
		`log-level = "debug"`:   "",
		`ttl = "3s"`:            "",
		`name = "a"`:            "",
		`state = "/state/"`:     "",
		`a-later-setting = 1`:   "",
		`ttl = "4s"`:            "ttl",
		`profile = "wan"`:       "ttl",
		`max-clock-drift = 0.2`: "max-clock-drift",
		`cluster = "other"`:     "cluster",
		`name = "b"`:            "name",
		`state = "/other"`:      "state",
	} {
		c, err := settingsFrom(t, nil, nil, common, false)
		if err != nil {
			t.Fatal(err)
		}
		c.node.Name, c.node.StateDir = "a", "/state"
		if err := os.WriteFile(c.File, []byte(common+file), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := c.settingAgainstRestart(); got != want {
			t.Errorf("%s: got %q, want %q", file, got, want)
		}
	}
}
