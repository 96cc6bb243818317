package docs

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// Whoever imports the library must not compile what only the programs need, such as a DNS provider.
func TestTheLibraryNeedsNoNewModule(t *testing.T) {
	const self = "github.com/treequorum/dmutex"
	allowed := strings.Fields(`
		github.com/beorn7/perks github.com/cespare/xxhash/v2 github.com/google/btree github.com/hashicorp/errwrap
		github.com/hashicorp/go-immutable-radix github.com/hashicorp/go-metrics github.com/hashicorp/go-msgpack/v2 github.com/hashicorp/go-multierror
		github.com/hashicorp/go-sockaddr github.com/hashicorp/golang-lru github.com/hashicorp/memberlist github.com/miekg/dns
		github.com/munnerz/goautoneg github.com/prometheus/client_golang github.com/prometheus/client_model github.com/prometheus/common
		github.com/prometheus/procfs github.com/sean-/seed github.com/sirupsen/logrus github.com/vmihailenco/msgpack/v5
		github.com/vmihailenco/tagparser/v2 golang.org/x/net golang.org/x/sys google.golang.org/protobuf`)
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", self+"/dmutex", self+"/dmutex/dmutextest").Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("go list: %q, %v", out, err)
	}
	for _, module := range slices.Compact(strings.Fields(string(out))) {
		if module != self && !slices.Contains(allowed, module) {
			t.Errorf("the library compiles %s: keep it under cmd/", module)
		}
	}
}
