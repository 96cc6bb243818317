// Package pins keeps the formats that other versions of dmutex read from changing by accident. A
// pin is a line "NAME = VALUE" in the file testdata/pins.txt of the package under test.
package pins

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const (
	file      = "testdata/pins.txt"
	separator = " = "
	// variable makes Check add the pins that are missing.
	variable = "TEST_ADD_PINS"
	header   = "# Other versions depend on these values. Before you change a line, read docs/internals/FORMATS.md.\n"
)

// Set has the current value of each name. Values are compared in the form that [fmt.Sprint] gives.
type Set map[string]any

// Add adds each scalar in a decoded JSON or MessagePack document, under its path. A field that is
// added to the document later therefore changes no pin.
func (s Set) Add(path string, document any) {
	switch document := document.(type) {
	case map[string]any:
		for key, value := range document {
			s.Add(path+"."+key, value)
		}
	case []any:
		for i, value := range document {
			s.Add(fmt.Sprint(path, ".", i), value)
		}
	case string, []byte:
		s[path] = fmt.Sprintf("%q", document)
	default:
		s[path] = fmt.Sprint(document)
	}
}

// Check fails the test if a pinned value has changed or is gone, or if a name has no pin. If the
// environment variable TEST_ADD_PINS is set, it pins the new names instead. It never changes or
// removes a pin. Only one test of a package may call Check.
func Check(t testing.TB, current Set) {
	t.Helper()
	pinned, err := read()
	if err != nil {
		t.Fatal(err)
	}
	if os.Getenv(variable) != "" {
		all := maps.Clone(current)
		maps.Copy(all, pinned)
		if err := write(all); err != nil {
			t.Fatal(err)
		}
		pinned = all
	}
	for _, difference := range compare(pinned, current) {
		t.Error(difference)
	}
}

// compare describes each difference, and what to do about it.
func compare(pinned, current Set) (differences []string) {
	const advice = "other versions depend on it, so see docs/internals/FORMATS.md"
	for name, want := range pinned {
		got, exists := current[name]
		switch {
		case !exists:
			differences = append(differences, fmt.Sprintf("%s is gone: %s", name, advice))
		case fmt.Sprint(got) != fmt.Sprint(want):
			differences = append(differences, fmt.Sprintf("%s has changed from %v to %v: %s", name, want, got, advice))
		}
	}
	for name := range current {
		if _, exists := pinned[name]; !exists {
			differences = append(differences, fmt.Sprintf("%s has no pin: run this test with %s=1", name, variable))
		}
	}
	slices.Sort(differences)
	return differences
}

func read() (Set, error) {
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	pinned := make(Set)
	for line := range strings.Lines(string(text)) {
		if name, value, ok := strings.Cut(strings.TrimRight(line, "\r\n"), separator); ok {
			pinned[name] = value
		}
	}
	return pinned, nil
}

func write(all Set) error {
	text := []byte(header)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		text = fmt.Appendf(text, "%s%s%v\n", name, separator, all[name])
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o750); err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o600)
}
