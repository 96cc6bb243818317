package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/dmutex/x/api/access"
)

func TestSettingsThatRuleOutACleanRestart(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "token"), []byte(strings.Repeat("0123456789abcdef", 2)), 0o600); err != nil {
		t.Fatal(err)
	}
	const common = `peers = ["a=127.0.0.1:1", "b=127.0.0.1:2"]; api-token-file = "DIR/token"; `
	const same = `name = "a"; state = "DIR/state"; `
	// The files of this configuration are not read, because one of them is not a regular file.
	const unread = same + `api-key-file = "DIR"; `
	text := strings.NewReplacer("DIR", filepath.ToSlash(dir), "; ", "\n").Replace
	for file, want := range map[string]string{
		same:                                  "<nil>",
		unread:                                "<nil>",
		same + `tll = "3s"`:                   "no such setting",
		same + `log-level = "debug"`:          "<nil>",
		same + `ttl = "15s"`:                  "<nil>",
		`name = "a"; state = "DIR/state/"`:    "<nil>",
		same + `ttl = "4s"`:                   `"ttl"`,
		unread + `ttl = "4s"`:                 `"ttl"`,
		same + `max-clock-drift = 0.2`:        `"max-clock-drift"`,
		same + `cluster = "other"`:            `"cluster"`,
		`name = "b"; state = "DIR/state"`:     `"name"`,
		`name = "a"; state = "DIR/other"`:     `"state"`,
		same + `api = "127.0.0.1:7981"`:       `"api"`,
		same + `api = "0.0.0.0:7981"`:         `"api"`,
		unread + `api-cert-file = "DIR/cert"`: `"api-cert-file"`,
		unread + `keys = "DIR/keys"`:          `"keys"`,
		unread + `client = true`:              `"client"`,
		same + `log-level = "loud`:            "not valid TOML",
		same + `log-level = "loud"`:           "invalid value",
		same + `client = true`:                "on the list of peers",
		same + `keys = "DIR/missing"`:         "missing",
		same + `api-key-file = "DIR/missing"`: "needs both",
	} {
		c, err := settingsFrom(t, nil, nil, text(common+same), false)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(c.options.File, []byte(text(common+file)), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := c.compareWithFiles(t.Context()); !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("%s: got %v, want %s", file, got, want)
		}
	}
}

func TestChangesOfTheAPIThatRuleOutACleanRestart(t *testing.T) {
	const socket, port = "/run/dmutex/api.sock", "127.0.0.1:7980"
	for _, test := range []struct {
		before, next access.Endpoints
		tokens       []string
		keeps        bool
	}{
		{access.Endpoints{Port: port}, access.Endpoints{Port: "0.0.0.0:7980"}, nil, true},
		{access.Endpoints{Port: port}, access.Endpoints{Socket: socket, Port: port}, nil, false},
		{access.Endpoints{Port: port}, access.Endpoints{Socket: socket, Port: port}, []string{"t"}, true},
		{access.Endpoints{Socket: socket, Port: port}, access.Endpoints{Socket: socket}, nil, true},
		{access.Endpoints{Socket: socket, Port: port}, access.Endpoints{Socket: socket}, []string{"t"}, false},
		{access.Endpoints{Socket: socket, Port: port}, access.Endpoints{Port: port}, nil, false},
		{access.Endpoints{Socket: socket}, access.Endpoints{Socket: socket + "2"}, nil, false},
	} {
		before := &config{endpoints: test.before, tokens: test.tokens}
		if got := before.keepsCallers(&config{endpoints: test.next}); got != test.keeps {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}

// The callers of an agent without tokens send none, so the next agent would refuse their renewals.
func TestFirstAPITokenRulesOutACleanRestart(t *testing.T) {
	before, next := defaultConfig(), defaultConfig()
	next.tokenFile = "token"
	if got := before.settingAgainstRestart(next); got != TokenFileFlag {
		t.Errorf("got %q, want %q", got, TokenFileFlag)
	}
}

// A client without a state directory gets a new suffix at each start, whatever its name is.
func TestOnlyAnotherSavedNameRulesOutACleanRestart(t *testing.T) {
	for _, tt := range []struct{ stateDir, next, want string }{
		{"state", "app-1234", ""},
		{"state", "", ""},
		{"state", "web-1234", "name"},
		{"", "app-5678", ""},
	} {
		before, next := defaultConfig(), defaultConfig()
		before.node.Name, before.node.StateDir = "app-1234", tt.stateDir
		next.node.Name, next.node.StateDir = tt.next, tt.stateDir
		if got := before.settingAgainstRestart(next); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}
