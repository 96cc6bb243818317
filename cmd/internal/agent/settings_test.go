package agent

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/dmutex"
)

// parsedFlags returns the flags of the agent command after they have parsed args.
func parsedFlags(t *testing.T, args ...string) *pflag.FlagSet {
	t.Helper()
	flags := pflag.NewFlagSet("agent", pflag.ContinueOnError)
	DefineFlags(flags)
	if err := flags.Parse(args); err != nil {
		t.Fatalf("flags %q: %v", args, err)
	}
	return flags
}

// settingsFrom reads the settings from flags, environment variables and the text of a file.
func settingsFrom(t *testing.T, flags []string, env map[string]string, file string, dev bool) (*config, error) {
	t.Helper()
	opts := Options{Flags: parsedFlags(t, flags...), Dev: dev}
	if file != "" {
		opts.File = filepath.Join(t.TempDir(), "dmutex.toml")
		if err := os.WriteFile(opts.File, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	settingFlags().VisitAll(func(setting *pflag.Flag) { t.Setenv(Variable(setting.Name), env[Variable(setting.Name)]) })
	return read(opts)
}

func TestFlagsOverrideTheEnvironmentWhichOverridesTheFile(t *testing.T) {
	tests := []struct {
		name            string
		file, env, flag string // The value in the file is written as TOML.
		get             func(*config) any
		want            [4]any // default, file, env, flag
	}{
		{"name", `"x"`, "y", "z", func(c *config) any { return c.node.Name }, [4]any{"", "x", "y", "z"}},
		{"listen", `":1"`, ":2", ":3", func(c *config) any { return c.node.Listen }, [4]any{"", ":1", ":2", ":3"}},
		{"peers", `["a=h:1", "b=h:2"]`, "c=h:3,d=h:4", "e=h:5", func(c *config) any { return c.node.Peers }, [4]any{
			[]dmutex.Peer(nil),
			[]dmutex.Peer{{Name: "a", Addr: "h:1"}, {Name: "b", Addr: "h:2"}},
			[]dmutex.Peer{{Name: "c", Addr: "h:3"}, {Name: "d", Addr: "h:4"}},
			[]dmutex.Peer{{Name: "e", Addr: "h:5"}},
		}},
		{"client", "true", "false", "true", func(c *config) any { return c.isClient() }, [4]any{false, true, false, true}},
		{"cluster", `"x"`, "y", "z", func(c *config) any { return c.node.Cluster }, [4]any{"dmutex", "x", "y", "z"}},
		{
			"ttl", `"1s"`, "2s", "4s", func(c *config) any { return c.node.LeaseTTL },
			[4]any{15 * time.Second, time.Second, 2 * time.Second, 4 * time.Second},
		},
		{"max-clock-drift", "0.05", "0.06", "0.07", func(c *config) any { return c.node.MaxClockDrift }, [4]any{0.1, 0.05, 0.06, 0.07}},
		{
			"api", `"127.0.0.1:1"`, "127.0.0.1:2", "127.0.0.1:3", func(c *config) any { return c.api },
			[4]any{"", "127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"},
		},
		{"keys", `"x"`, "y", "z", func(c *config) any { return c.keysDir }, [4]any{"", "x", "y", "z"}},
		{"state", `"x"`, "y", "z", func(c *config) any { return c.node.StateDir }, [4]any{"", "x", "y", "z"}},
		{"insecure", "true", "false", "true", func(c *config) any { return c.insecure }, [4]any{false, true, false, true}},
		{"auto-reload", "true", "false", "true", func(c *config) any { return c.autoReload }, [4]any{false, true, false, true}},
		{"api-token-file", `"x"`, "y", "z", func(c *config) any { return c.tokenFile }, [4]any{"", "x", "y", "z"}},
		{"api-cert-file", `"x"`, "y", "z", func(c *config) any { return c.apiCertFile }, [4]any{"", "x", "y", "z"}},
		{"monitoring", `"x"`, "y", "z", func(c *config) any { return c.monitoring }, [4]any{"", "x", "y", "z"}},
		{"api-key-file", `"x"`, "y", "z", func(c *config) any { return c.apiKeyFile }, [4]any{"", "x", "y", "z"}},
		{
			"log-level", `"error"`, "warn", "debug", func(c *config) any { return c.logLevel },
			[4]any{logrus.InfoLevel, logrus.ErrorLevel, logrus.WarnLevel, logrus.DebugLevel},
		},
		{"log-format", `"json"`, "text", "json", func(c *config) any { return c.logFormat }, [4]any{"text", "json", "text", "json"}},
	}
	if all := len(defaultConfig().effective("")); len(tests) != all {
		t.Errorf("%d settings are tested, but there are %d", len(tests), all)
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			file := test.name + " = " + test.file + "\n"
			env := map[string]string{Variable(test.name): test.env}
			flags := []string{"--" + test.name + "=" + test.flag}
			for i, give := range []func() (*config, error){
				func() (*config, error) { return settingsFrom(t, nil, nil, "", false) },
				func() (*config, error) { return settingsFrom(t, nil, nil, file, false) },
				func() (*config, error) { return settingsFrom(t, nil, env, file, false) },
				func() (*config, error) { return settingsFrom(t, flags, env, file, false) },
			} {
				c, err := give()
				if err != nil {
					t.Fatalf("source %d: %v", i, err)
				}
				if got := test.get(c); !reflect.DeepEqual(got, test.want[i]) {
					t.Errorf("source %d: got %v, want %v", i, got, test.want[i])
				}
			}
		})
	}
}

func TestPeersAreListedOrRepeated(t *testing.T) {
	want := []dmutex.Peer{{Name: "a", Addr: "h:1"}, {Name: "h", Addr: "h:2"}, {Name: "c", Addr: "h:3"}}
	for _, flags := range [][]string{
		{"--peers", "a=h:1,h:2,c=h:3"},
		{"--peers", "a=h:1", "--peers", "h:2", "--peers", "c=h:3"},
		{"--peers", " a=h:1 , h:2,", "--peers", "c=h:3"},
	} {
		c, err := settingsFrom(t, flags, nil, "", false)
		if err != nil || !reflect.DeepEqual(c.node.Peers, want) {
			t.Errorf("%q: got %v, %v; want %v", flags, c.node.Peers, err, want)
		}
	}
}

func TestInvalidSettingsNameTheirSource(t *testing.T) {
	tests := []struct {
		name  string
		flags []string
		env   map[string]string
		file  string
		dev   bool
		want  []string
	}{
		{"flag", []string{"--ttl", "3"}, nil, "", false, []string{"--ttl", "3s"}},
		{"environment", nil, map[string]string{"DMUTEX_MAX_CLOCK_DRIFT": "much"}, "", false, []string{"DMUTEX_MAX_CLOCK_DRIFT", "much"}},
		{"file", nil, nil, "ttl = \"soon\"", false, []string{"dmutex.toml:1: ttl", "soon"}},
		{
			"all at once",
			[]string{"--ttl", "x"},
			map[string]string{"DMUTEX_LOG_LEVEL": "loud", "DMUTEX_CLIENT": "maybe"},
			"log-format = \"xml\"", false,
			[]string{"--ttl", "DMUTEX_LOG_LEVEL", "DMUTEX_CLIENT", "log-format"},
		},
		{"unknown key", nil, nil, "peesr = [\"a=h:1\"]", false, []string{"peesr", "no such setting"}},
		{"table", nil, nil, "[peers]\na = \"h:1\"", false, []string{"peers"}},
		{"array of numbers", nil, nil, "peers = [1]", false, []string{"peers", "not a string"}},
		{"no TOML", nil, nil, "peers = ", false, []string{"dmutex.toml"}},
		{"bad peer", []string{"--peers", "a=h:"}, nil, "", false, []string{"--peers", "a=h:"}},
		{"log format", []string{"--log-format", "xml"}, nil, "", false, []string{"--log-format", "json"}},
		{"dev with a cluster", []string{"--peers", "a=h:1"}, nil, "", true, []string{"--peers", "--dev"}},
		{"dev with a name", []string{"--name", "a"}, nil, "", true, []string{"--name", "--dev"}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			_, err := settingsFrom(t, test.flags, test.env, test.file, test.dev)
			if err == nil {
				t.Fatal("no error")
			}
			for _, want := range test.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%v\ndoes not contain %q", err, want)
				}
			}
		})
	}
	if _, err := read(Options{Flags: parsedFlags(t), File: filepath.Join(t.TempDir(), "none.toml")}); err == nil {
		t.Error("a missing file was accepted")
	}
}

func TestBooleansAcceptYesAndNo(t *testing.T) {
	for text, want := range map[string]bool{"true": true, "yes": true, "On": true, "1": true, "false": false, "no": false, "off": false, "0": false} {
		for i, give := range []func() (*config, error){
			func() (*config, error) {
				return settingsFrom(t, []string{"--client=" + text}, nil, "", false)
			},
			func() (*config, error) {
				return settingsFrom(t, nil, map[string]string{"DMUTEX_CLIENT": text}, "", false)
			},
		} {
			if c, err := give(); err != nil || c.isClient() != want {
				t.Errorf("source %d, %q: %v, %v; want %v", i, text, c.isClient(), err, want)
			}
		}
	}
	if c, err := settingsFrom(t, []string{"--client"}, nil, "", false); err != nil || !c.isClient() {
		t.Errorf("a switch alone: %v, %v", c.isClient(), err)
	}
	if _, err := settingsFrom(t, nil, map[string]string{"DMUTEX_CLIENT": "perhaps"}, "", false); err == nil || !strings.Contains(err.Error(), "true or false") {
		t.Errorf("got %v, want advice", err)
	}
}

func TestUnknownVariablesAreNoticed(t *testing.T) {
	got := unknownVariables([]string{
		"PATH=/bin", "DMUTEX_API=x", "DMUTEX_PEERS=x", "DMUTEX_MAX_CLOCK_DRIFT=x", "DMUTEX_CONFIG=x", "DMUTEX_LOCK=x", "DMUTEX_LOCKS=x", "DMUTEX_TOKEN=1", "DMUTEX_TOKEN_2=1", "DMUTEX_SLOT=1", "DMUTEX_API_TOKEN=x", "DMUTEX_API_TOKEN_FILE=x",
		"DMUTEX_PEER=a", "DMUTEX_=b",
	})
	if want := []string{"DMUTEX_PEER", "DMUTEX_"}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDevIgnoresTheEnvironmentOfACluster(t *testing.T) {
	env := map[string]string{"DMUTEX_PEERS": "a=h:1,b=h:2", "DMUTEX_NAME": "a", "DMUTEX_CLIENT": "true", "DMUTEX_API": "127.0.0.1:9"}
	c, err := settingsFrom(t, []string{"--ttl", "500ms"}, env, "", true)
	if err == nil {
		err = c.complete(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	if c.node.Name != devName || c.node.Role != dmutex.RoleStandalone || len(c.node.Peers) != 1 || c.api != "127.0.0.1:9" || c.node.LeaseTTL != 500*time.Millisecond {
		t.Errorf("got %+v at %s", c.node, c.api)
	}
}

func TestNameFollowsFromTheAddress(t *testing.T) {
	peers := "--peers=a=h:1,b=h:2,h:3"
	tests := []struct {
		flags []string
		name  string
		err   string
	}{
		{[]string{peers, "--listen", "h:2"}, "b", ""},
		{[]string{peers, "--listen", "h:3"}, "h", ""},
		{[]string{peers, "--listen", ":7970", "--name", "a"}, "a", ""},
		{[]string{peers, "--name", "a"}, "a", ""},
		{[]string{peers, "--client", "--name", "c"}, "c", ""},
		{[]string{peers, "--listen", ":2"}, "", "--name"},
		{[]string{peers}, "", "--name"},
		{[]string{peers, "--name", "x"}, "", `"x" is not one of the peers`},
		{[]string{"--name", "a"}, "", "--peers"},
	}
	for _, test := range tests {
		c, err := settingsFrom(t, append(test.flags, "--insecure", "--state", t.TempDir()), nil, "", false)
		if err != nil {
			t.Fatal(err)
		}
		err = c.complete(t.Context())
		switch {
		case test.err == "" && (err != nil || c.node.Name != test.name):
			t.Errorf("%q: name %q, %v; want %q", test.flags, c.node.Name, err, test.name)
		case test.err != "" && (err == nil || !strings.Contains(err.Error(), test.err)):
			t.Errorf("%q: got %v, want an error about %q", test.flags, err, test.err)
		}
	}
}

func TestMisspelledSettingsGetASuggestion(t *testing.T) {
	for text, want := range map[string]string{"nope": "", "nam": "name", "clutser": "cluster", "log_level": "log-level", "luster": "cluster", "x": "", "": ""} {
		if got := nearestSetting(text); want == "" && got != "" || !strings.Contains(got, want) {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}

func TestCheckDoesNotShowADefaultForAnInvalidValue(t *testing.T) {
	got := Check(t.Context(), Options{Flags: parsedFlags(t, "--ttl", "soon"), Dev: true}).Settings
	if want := (Setting{Name: "ttl", Value: "(invalid)", Source: "--ttl"}); !slices.Contains(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
