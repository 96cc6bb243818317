package docs

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/testsize"
)

// self is the path of this module.
const self = "github.com/treequorum/dmutex"

// A program that imports the library must not link modules that only the commands or package
// metrics need, such as a DNS provider or the Prometheus client.
func TestTheLibraryNeedsNoNewModule(t *testing.T) {
	allowed := strings.Fields(`
		github.com/google/btree github.com/hashicorp/errwrap github.com/hashicorp/go-immutable-radix
		github.com/armon/go-metrics github.com/hashicorp/go-msgpack/v2 github.com/hashicorp/go-multierror
		github.com/hashicorp/go-sockaddr github.com/hashicorp/golang-lru github.com/hashicorp/memberlist
		github.com/miekg/dns github.com/netresearch/go-cron github.com/sean-/seed github.com/sirupsen/logrus
		github.com/vmihailenco/msgpack/v5 github.com/vmihailenco/tagparser/v2 golang.org/x/net golang.org/x/sys`)
	for _, module := range linkedModules(t, self+"/dmutex", self+"/dmutex/dmutextest") {
		if module != self && !slices.Contains(allowed, module) {
			t.Errorf("the library links %s: import it only from cmd/ or from a separate package", module)
		}
	}
}

// A program that imports the library gets at least the versions in its go.mod, even of the modules
// that only tests and commands use. A module that breaks its API between minor versions would break
// that program.
func TestGoModNamesNoNewModule(t *testing.T) {
	allowed := strings.Fields(`
		charm.land/bubbletea/v2 charm.land/lipgloss/v2 github.com/BurntSushi/toml github.com/anishathalye/porcupine
		github.com/armon/go-metrics github.com/clipperhouse/displaywidth github.com/coreos/go-systemd/v22
		github.com/hashicorp/memberlist github.com/miekg/dns github.com/netresearch/go-cron
		github.com/prometheus/client_golang github.com/robfig/cron/v3 github.com/sirupsen/logrus
		github.com/spf13/cobra github.com/spf13/pflag github.com/vmihailenco/msgpack/v5 go.uber.org/goleak
		golang.org/x/sys pgregory.net/rapid github.com/santhosh-tekuri/jsonschema/v6`)
	if name := regexp.MustCompile(`chromedp|libdns|go-fuse`).FindString(read(t, "go.mod")); name != "" {
		t.Errorf("go.mod names %s, if only indirectly: use it only in a nested module", name)
	}
	direct := regexp.MustCompile(`(?m)^(?:\t|require )(\S+) v\S+\r?$`)
	for _, match := range direct.FindAllStringSubmatch(read(t, "go.mod"), -1) {
		if !slices.Contains(allowed, match[1]) {
			t.Errorf("go.mod requires %s: use it only in a nested module, or list it here if its API is stable", match[1])
		}
	}
}

func TestOnlyTheLabLinksTheTerminalLibrary(t *testing.T) {
	testsize.LeaveToCI(t)
	drawsOnTerminals := func(module string) bool {
		return strings.HasPrefix(module, "charm.land/") || strings.HasPrefix(module, "github.com/charmbracelet/")
	}
	for pkg, want := range map[string]bool{"cmd/dmutex": false, "cmd/dmutexlab": true} {
		if got := slices.ContainsFunc(linkedModules(t, self+"/"+pkg), drawsOnTerminals); got != want {
			t.Errorf("%s links the terminal library: %v, want %v", pkg, got, want)
		}
	}
}

// linkedModules returns the modules that the packages link.
func linkedModules(t *testing.T, packages ...string) []string {
	t.Helper()
	args := append([]string{"list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}"}, packages...)
	out, err := exec.CommandContext(t.Context(), "go", args...).Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("go list: %q, %v", out, err)
	}
	return slices.Compact(strings.Fields(string(out)))
}
