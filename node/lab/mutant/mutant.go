// Package mutant builds the protocol core with deliberate bugs. A checker that never fails proves
// nothing, so tests enable each mutant and require that some checker catches it.
//
// The core contains no code for mutants. The file mutants.txt describes each one as a few edits of
// the source, and [WriteOverlay] applies them for the flag -overlay of the go command. Each edited
// method then begins with a faulty copy of its body:
//
//	func (mb *member) vote() Vote {
//		if mb.env.cfg.Mutant == "NoVoteSilence" {
//			// The body, with the edits of that mutant.
//		}
//		// The unchanged body.
//	}
//
// This instrumented build contains all mutants, so it is compiled only once. [Enable] selects the
// mutant of a node. Package mutanttest runs a test in that build, and "dmutexlab sim" switches to
// it for the flag --mutant.
package mutant

import (
	_ "embed" // For mutants.txt.
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/treequorum/dmutex/node/lab/srcedit"
)

//go:embed mutants.txt
var catalog string

// Instrumented reports whether this program was built with the mutants.
func Instrumented() bool {
	return false // The instrumented build returns true instead.
}

// Names returns the names of all mutants.
func Names() []string {
	var names []string
	_, mutants := parse(catalog)
	for _, m := range mutants {
		names = append(names, m.name)
	}
	return names
}

// Check returns an error unless name is the name of a mutant.
func Check(name string) error {
	if !slices.Contains(Names(), name) {
		return fmt.Errorf("unknown mutant %q; node/lab/mutant/mutants.txt lists the names", name)
	}
	return nil
}

// Enable selects a mutant in cfg, which must be a *node.Config. It does nothing if name is empty.
// Otherwise it panics unless the build is instrumented.
func Enable(cfg any, name string) {
	if name == "" {
		return
	}
	if !Instrumented() {
		panic("mutant: " + name + " needs the instrumented build; call mutanttest.Rerun first")
	}
	reflect.ValueOf(cfg).Elem().FieldByName("Mutant").SetString(name)
}

// patch is an entry of mutants.txt.
type patch struct {
	name    string
	targets []target
}

// target is a declaration, and the edits of its body.
type target struct {
	name  string // The package, the receiver type if any, and the identifier, separated by dots.
	edits []edit
}

// edit replaces text. If old is empty, it inserts text at the start.
type edit struct{ old, new string }

// parse reads the format of mutants.txt. The first entry is the instrumentation.
func parse(text string) (instrumentation patch, mutants []patch) {
	var patches []patch
	for line := range strings.Lines(text) {
		marker, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch marker {
		case "", "#":
		case "@":
			p := last(patches)
			p.targets = append(p.targets, target{name: rest})
		case "-":
			t := last(last(patches).targets)
			t.edits = append(t.edits, edit{old: rest})
		case "+":
			last(last(patches).targets).addLine(rest)
		default:
			patches = append(patches, patch{name: marker})
		}
	}
	return patches[0], patches[1:]
}

// addLine appends a line to the new text of the latest edit.
func (t *target) addLine(line string) {
	if t.edits == nil {
		t.edits = []edit{{}}
	}
	e := last(t.edits)
	if e.new != "" {
		e.new += "\n"
	}
	e.new += line
}

func last[T any](s []T) *T { return &s[len(s)-1] }

// apply returns the body of the target with its edits.
func (t target) apply(body string) (string, error) {
	for _, e := range t.edits {
		if e.old == "" {
			body = "\n" + e.new + "\n" + body
			continue
		}
		var err error
		if body, err = srcedit.Replace(t.name, body, e.old, e.new); err != nil {
			return "", err
		}
	}
	return body, nil
}
