package mutant

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// module is the path of the module whose source is edited.
const module = "github.com/treequorum/dmutex"

// WriteOverlay writes the source of the instrumented build into dir, and returns the argument for
// the flag -overlay of the go command. If always is the name of a mutant, that mutant is enabled in
// every node, which suits real agents. The working directory must be inside the repository.
func WriteOverlay(dir, always string) (string, error) {
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", module).Output()
	if err != nil {
		return "", fmt.Errorf("mutants are compiled from source, so run this in a clone of the repository: go list: %w",
			err)
	}
	src, err := load(filepath.Join(strings.TrimSpace(string(root)), "node"))
	if err != nil {
		return "", err
	}
	if err := instrument(src, catalog, always); err != nil {
		return "", fmt.Errorf("update node/lab/mutant/mutants.txt to match the code: %w", err)
	}
	replace := make(map[string]string)
	for path, text := range src.editedFiles() {
		replace[path] = filepath.Join(dir, strconv.Itoa(len(replace))+"_"+filepath.Base(path))
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	overlay, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, overlay, 0o600)
}

// instrument applies a catalog to the source. It reports all edits that do not apply.
func instrument(src *source, catalog, always string) error {
	var errs []error
	instrumentation, mutants := parse(catalog)
	for _, t := range instrumentation.targets {
		d, body, err := src.edited(t)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		d.body = body
	}
	for _, m := range mutants {
		for _, t := range m.targets {
			d, body, err := src.edited(t)
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", m.name, err))
				continue
			}
			enabled := fmt.Sprintf("%s.cfg.Mutant == %q", d.receiver, m.name)
			if m.name == always {
				enabled = "true"
			}
			d.addBranch(enabled, body)
		}
	}
	return errors.Join(errs...)
}
