package docs

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// A program that imports the library must not link modules that only the commands or package
// metrics need, such as a DNS provider or the Prometheus client.
func TestTheLibraryNeedsNoNewModule(t *testing.T) {
	const self = "github.com/treequorum/dmutex"
	allowed := strings.Fields(`
		github.com/google/btree github.com/hashicorp/errwrap github.com/hashicorp/go-immutable-radix
		github.com/hashicorp/go-metrics github.com/hashicorp/go-msgpack/v2 github.com/hashicorp/go-multierror
		github.com/hashicorp/go-sockaddr github.com/hashicorp/golang-lru github.com/hashicorp/memberlist
		github.com/miekg/dns github.com/sean-/seed github.com/sirupsen/logrus github.com/vmihailenco/msgpack/v5
		github.com/vmihailenco/tagparser/v2 golang.org/x/net golang.org/x/sys`)
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", self+"/dmutex", self+"/dmutex/dmutextest").Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("go list: %q, %v", out, err)
	}
	for _, module := range slices.Compact(strings.Fields(string(out))) {
		if module != self && !slices.Contains(allowed, module) {
			t.Errorf("the library links %s: import it only from cmd/ or from a separate package", module)
		}
	}
}
