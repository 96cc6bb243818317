package spec

import (
	"os"
	"testing"

	"github.com/treequorum/dmutex/node/lab/spec/internal/smt"
)

func load(t *testing.T) *smt.Spec {
	t.Helper()
	spec, err := smt.Load(os.DirFS("."))
	if err != nil {
		t.Fatal(err)
	}
	return spec
}

// The proof itself needs a solver and the build tag slow.
func TestSpecificationTranslates(t *testing.T) {
	if len(load(t).Obligations("")) == 0 {
		t.Error("the specification has nothing to prove")
	}
}
