package cli

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

// checkAgent runs agent --check with the text of a configuration file, and returns its output.
func checkAgent(t *testing.T, file string, args ...string) (status int, out, stderr string) {
	t.Helper()
	all := []string{"agent", "--check"}
	if file != "" {
		path := filepath.Join(t.TempDir(), "a.toml")
		if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
		all = append(all, "--config", path)
	}
	var o, e bytes.Buffer
	status = Run(t.Context(), append(all, args...), Streams{Out: &o, Err: &e})
	return status, o.String(), e.String()
}

// Each error says where the mistake is, and what to write instead.
func TestCheckExplainsErrors(t *testing.T) {
	const peers = "peers = [\"a=127.0.0.1:1\", \"b=127.0.0.1:2\"]\n"
	open := filepath.Join(t.TempDir(), "open.key")
	if err := os.WriteFile(open, []byte("x"), 0o644); err != nil {
		t.Fatal(err)
	}
	tests := []struct {
		name, file string
		env        map[string]string
		args       []string
		want       []string
	}{
		{"unknown key", peers + "\nclutser = \"a\"\n", nil, []string{"--name", "a"}, []string{"a.toml:3: clutser: no such setting (did you mean cluster?)"}},
		{"underscores", peers + "log_level = \"info\"", nil, []string{"--name", "a"}, []string{"a.toml:2: log_level", "did you mean log-level?"}},
		{"a number for a time", peers + "ttl = 3", nil, nil, []string{"a.toml:2: ttl", "write a duration like 3s"}},
		{"a switch for a text", peers + "name = true", nil, nil, []string{"a.toml:2: name", `write it in quotes, like "true"`}},
		{"an array for a text", peers + "name = []", nil, nil, []string{"a.toml:2: name", "remove the brackets"}},
		{"items of an array", "peers = [1]", nil, nil, []string{"a.toml:1: peers", "write each item in quotes"}},
		{"no TOML", "name = a\n", nil, nil, []string{"a.toml:1: this is not valid TOML", `name = "a"`}},
		{"out of range", "", map[string]string{"DMUTEX_TTL": "1ms"}, nil, []string{"DMUTEX_TTL: ", "choose 200ms to 5m0s"}},
		{"drift", "", nil, []string{"--max-clock-drift", "0.5"}, []string{"--max-clock-drift: ", "above 0 and at most 0.2"}},
		{"twice", "", nil, []string{"--peers", "a=h:1,a=h:2"}, []string{"--peers: ", "listed twice"}},
		{"address of a peer", "", nil, []string{"--peers", "a=h:"}, []string{"--peers: ", "omit the colon to use port 7970"}},
		{"a comma for a dot", "peers = [\"h1,example.net\"]", nil, nil, []string{"a.toml:1: peers", `"h1,example.net" has a comma`}},
		{"all interfaces", "peers = [\"a=0.0.0.0:1\", \"b=[::]:2\"]", nil, nil, []string{"a.toml:1: peers", "0.0.0.0:1 stands for all", "[::]:2 stands"}},
		{"port 0", "", map[string]string{"DMUTEX_PEERS": "a=h:1,b=h:0"}, nil, []string{"DMUTEX_PEERS: ", "other nodes cannot dial port"}},
		{"not on the list", peers + "name = \"x\"", nil, nil, []string{`a.toml:2: name: "x" is not one of the peers`}},
		{"no state directory", peers + "name = \"a\"", nil, nil, []string{`add the line state = "/var/lib/dmutex" to `, "a.toml"}},
		{"an empty list of peers", "peers = []", nil, nil, []string{"a.toml:1: peers: ", "list every member"}},
		{"no peers", "", nil, nil, []string{"list all members with --peers"}},
		{"no peers in the file", "log-level = \"info\"", nil, nil, []string{"list all members in ", "a.toml, as in peers = ["}},
		{"log format", "", map[string]string{"DMUTEX_LOG_FORMAT": "xml"}, nil, []string{"DMUTEX_LOG_FORMAT: ", "use text or json"}},
		{"log level", "log-level = \"loud\"", nil, nil, []string{"a.toml:1: log-level", "use error, warn, info or debug"}},
		{"switch", "client = \"perhaps\"", nil, nil, []string{"a.toml:1: client", "write true or false"}},
		{"no keys there", peers + "keys = \"nowhere\"", nil, nil, []string{"a.toml:2: keys: ", `nowhere has no file "secret"`}},
		{"open token", peers, nil, []string{"--name", "a", "--api-token-file", open}, []string{"--api-token-file: ", "chmod 600"}},
		{"API for all", peers + "api = \"0.0.0.0:1\"", nil, []string{"--name", "a"}, []string{"--api-token-file", "--api is from ", "a.toml:2"}},
		{"without keys", "peers = [\"a=10.0.0.1:1\"]\nname = \"a\"", nil, nil, []string{"dmutex keygen --keys DIR", "--peers is from ", "a.toml:1"}},
		{"port to listen on", peers + "listen = \"127.0.0.1:99999\"", nil, []string{"--name", "a"}, []string{"a.toml:2: listen: ", `"99999" is not a port`}},
		{"own port", "peers = [\"a=127.0.0.1:1\", \"b=127.0.0.1:99999\"]", nil, []string{"--name", "b"}, []string{"a.toml:1: peers: ", `port "99999"`}},
		{"a number for a name", peers + "name = 3", nil, nil, []string{"a.toml:2: name", `must be a string: write it in quotes, like "3"`}},
		{"a text for a switch", peers + "client = \"yes\"", nil, nil, []string{"a.toml:2: client", "write true or false without quotes"}},
		{"a number for a switch", peers + "client = 1", nil, nil, []string{"a.toml:2: client", "write true or false"}},
		{
			"a peer without a host and two alike", "", nil,
			[]string{"--peers", "a=,b=h:1,b=h:2,c=h:3,d=h:3"},
			[]string{"the host is missing", "error: --peers: peer \"b\" is listed twice", "error: --peers: peers \"c\" and \"d\" have the same address"},
		},
		{
			"both addresses", peers + "api = \"127.0.0.1:99999\"\nlisten = \"h\"", nil,
			[]string{"--name", "a", "--api-token-file", open},
			[]string{"error: --api-token-file: ", "error: --api \"127.0.0.1:99999\": ", "a.toml:3: listen: ", "write host:port"},
		},
		{
			"all at once", "clutser = \"a\"\nttl = 3\nclient = true\n" + peers,
			map[string]string{"DMUTEX_LOG_FORMAT": "xml"},
			[]string{"--listen", "h:1", "--cluster", ""},
			[]string{"a.toml:1: clutser", "a.toml:2: ttl", "DMUTEX_LOG_FORMAT", "--cluster", "a client does not listen"},
		},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			if test.name == "open token" && runtime.GOOS == "windows" {
				t.Skip("Windows does not keep permissions in the mode")
			}
			for name, value := range test.env {
				t.Setenv(name, value)
			}
			status, _, stderr := checkAgent(t, test.file, test.args...)
			if status != exitUsage {
				t.Errorf("status %d, want %d", status, exitUsage)
			}
			for _, want := range test.want {
				if !strings.Contains(stderr, want) {
					t.Errorf("want %q in\n%s", want, stderr)
				}
			}
			if strings.Contains(stderr, `\n`) || strings.Contains(stderr, "dmutex: ") {
				t.Errorf("errors share a line, or have the prefix of the library:\n%s", stderr)
			}
			if strings.Contains(stderr, "listen on  ") {
				t.Errorf("an error names an empty address:\n%s", stderr)
			}
			if test.name != "all at once" && test.name != "an empty list of peers" && strings.Contains(stderr, "no peers") && strings.Contains(test.file, "peers") {
				t.Errorf("the file has peers, but the errors are\n%s", stderr)
			}
		})
	}
}

// An even number of members is valid, but tolerates no more failures than one member fewer.
func TestCheckHintsAtEvenNumbers(t *testing.T) {
	for peers, want := range map[string]string{
		"a=127.0.0.1:1":                                           "",
		"a=127.0.0.1:1,b=127.0.0.1:2":                             "hint: with 2 members, both must be up",
		"a=127.0.0.1:1,b=127.0.0.1:2,c=127.0.0.1:3":               "",
		"a=127.0.0.1:1,b=127.0.0.1:2,c=127.0.0.1:3,d=127.0.0.1:4": "hint: 4 members survive no more failures than 3",
	} {
		status, _, stderr := checkAgent(t, "", "--name", "a", "--peers", peers, "--state", t.TempDir())
		if status != exitOK || want == "" && strings.Contains(stderr, "hint") || !strings.Contains(stderr, want) {
			t.Errorf("%s: status %d, %q; want 0 and %q", peers, status, stderr, want)
		}
	}
}

// Members on other machines cannot reach a member that listens on a loopback address.
func TestCheckWarnsOfLoopback(t *testing.T) {
	status, out, stderr := checkAgent(t, "", "--name", "a", "--peers", "a=127.0.0.1:1,b=10.0.0.2:1,c=10.0.0.3:1", "--state", t.TempDir())
	if status != exitOK || !strings.Contains(stderr, "warning: this member listens on 127.0.0.1:1") || !strings.Contains(stderr, "set the listen address") {
		t.Errorf("status %d, %q, %s; want a warning about the listen address", status, stderr, out)
	}
}

func TestCheckPrintsWhereSettingsAreFrom(t *testing.T) {
	t.Setenv("DMUTEX_LOG_LEVEL", "debug")
	t.Setenv("DMUTEX_API_TOKEN", strings.Repeat("s", 44))
	t.Setenv("DMUTEX_LOG_LEVELS", "x")
	file := "# members\npeers = [\n  \"a=127.0.0.1:1\",\n  \"b=127.0.0.1:2\",\n]\n"
	args := []string{"--name", "b", "--ttl", "10s", "--state", t.TempDir(), "--json"}
	status, out, stderr := checkAgent(t, file, args...)
	if status != exitOK {
		t.Fatalf("status %d: %s%s", status, out, stderr)
	}
	var report agent.Report
	if err := json.Unmarshal([]byte(out), &report); err != nil {
		t.Fatal(err)
	}
	got := make(map[string]string)
	for _, s := range report.Settings {
		got[s.Name] = s.Value + " from " + filepath.Base(s.Source)
	}
	for name, want := range map[string]string{
		"peers": "a=127.0.0.1:1,b=127.0.0.1:2 from a.toml:2", "name": "b from --name",
		"ttl": "10s from --ttl", "listen": "127.0.0.1:2 from peers", "log-level": "debug from DMUTEX_LOG_LEVEL",
		"cluster": "dmutex from default", "api": access.DefaultEndpoints().String() + " from default", "api-token": "(hidden) from DMUTEX_API_TOKEN",
	} {
		if got[name] != want {
			t.Errorf("%s is %q, want %q", name, got[name], want)
		}
	}
	if len(report.Settings) != 19 || len(report.Errors) != 0 {
		t.Errorf("%d settings, errors %q", len(report.Settings), report.Errors)
	}
	if strings.Contains(out, "ssss") {
		t.Error("the token is shown")
	}
	if len(report.Warnings) != 1 || !strings.Contains(report.Warnings[0], "did you mean DMUTEX_LOG_LEVEL?") {
		t.Errorf("warnings %q", report.Warnings)
	}
	status, out, _ = checkAgent(t, file, args[:6]...)
	if status != exitOK || !strings.Contains(out, "the configuration is valid") || !strings.Contains(out, "a.toml:2") {
		t.Errorf("status %d: %s", status, out)
	}
	if status, _, _ := checkAgent(t, "", "--dev", "--api", "127.0.0.1:0"); status != exitOK {
		t.Errorf("--dev: status %d", status)
	}
	if status := Run(t.Context(), []string{"agent", "--dev", "--json"}, Streams{Out: new(bytes.Buffer), Err: new(bytes.Buffer)}); status != exitUsage {
		t.Errorf("--json alone: status %d", status)
	}
}

func TestCheckShowsTheSettingsFromTheCredentials(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "keys")
	if status, _, stderr := run(t, "keygen", "--keys", dir); status != exitOK {
		t.Fatalf("keygen: %d, %s", status, stderr)
	}
	ca := testca.New(t)
	ca.Write(filepath.Join(dir, "a"), ca.Member("prod", "a"))
	ca.Write(filepath.Join(dir, "ops"), ca.Client("prod", "ops"))
	for node, want := range map[string][]string{
		"client": {"cluster dmutex default", "client true secret", "listen - default"},
		"a":      {"name a certificate", "cluster prod certificate", "client false certificate", "listen 127.0.0.1:1 peers"},
		"ops":    {"name ops certificate", "cluster prod certificate", "client true certificate", "listen - default"},
	} {
		status, out, stderr := checkAgent(t, "", "--peers", "a=127.0.0.1:1,b=127.0.0.1:2,c=127.0.0.1:3", "--keys", filepath.Join(dir, node), "--state", t.TempDir())
		if status != exitOK {
			t.Fatalf("%s: status %d, %s", node, status, stderr)
		}
		out = strings.Join(strings.Fields(out), " ")
		for _, line := range want {
			if !strings.Contains(out, line) {
				t.Errorf("%s: %q is not in\n%s", node, line, out)
			}
		}
	}
}
