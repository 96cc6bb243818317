package mutant

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/srcedit"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// Whoever changes a line that a mutant edits must update that mutant.
func TestInstrumentedBuildCompiles(t *testing.T) {
	overlay, err := WriteOverlay(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	testsize.LeaveToCI(t) // The fast tests only check that the edits apply.
	if output, err := exec.CommandContext(t.Context(), "go", "build", "-overlay", overlay, srcedit.Module+"/node").CombinedOutput(); err != nil {
		t.Errorf("go build: %v\n%s", err, output)
	}
}

func TestNamesAreUnique(t *testing.T) {
	names := slices.Sorted(slices.Values(Names()))
	if unique := slices.Compact(slices.Clone(names)); len(unique) != len(names) {
		t.Errorf("%d names for %d mutants", len(unique), len(names))
	}
}

func TestInstrument(t *testing.T) {
	const code = "package p\nfunc (m *M) f() { a(); b(); a() }\n"
	for _, tt := range []struct{ edits, always, want string }{
		{"@ p.M.f\n- b()\n+ c()", "", `{ if m.cfg.Mutant == "Bug" { a(); c(); a() return } a(); b(); a() }`},
		{"@ p.M.f\n- b();", "Bug", `{ if true { a(); a() return } a(); b(); a() }`},
		{"@ p.M.f\n+ c()\n+ d()", "", `"Bug" { c() d() a(); b(); a() return }`},
		{"@ p.M.f\n- a()", "", `Bug: p.M.f contains "a()" 2 times instead of once`},
		{"@ p.M.f\n- c()", "", `Bug: p.M.f contains "c()" 0 times instead of once`},
		{"@ p.M.g\n- a()", "", "Bug: p.M.g does not exist"},
	} {
		path := filepath.Join(t.TempDir(), "p.go")
		if err := os.WriteFile(path, []byte(code), 0o600); err != nil {
			t.Fatal(err)
		}
		src := &source{declarations: make(map[string]*declaration)}
		if err := src.addFile(path); err != nil {
			t.Fatal(err)
		}
		err := instrument(src, "Instrumentation\nBug  A bug.\n"+tt.edits, tt.always)
		got := strings.Join(strings.Fields(src.editedFiles()[path]), " ")
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, tt.want) {
			t.Errorf("%q: got %s, want %s", tt.edits, got, tt.want)
		}
	}
}
