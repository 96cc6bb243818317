package mutant

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/treequorum/dmutex/node/lab/srcedit"
)

// WriteOverlay writes the source of the instrumented build into dir, and returns the argument for
// the flag -overlay of the go command. If always is the name of a mutant, that mutant is enabled in
// every node, which suits real agents. The working directory must be inside the repository.
func WriteOverlay(dir, always string) (string, error) {
	root, err := srcedit.Root()
	if err != nil {
		return "", err
	}
	src, err := load(filepath.Join(root, "node"))
	if err != nil {
		return "", err
	}
	if err := instrument(src, catalog, always); err != nil {
		return "", fmt.Errorf("update node/lab/mutant/mutants.txt to match the code: %w", err)
	}
	return srcedit.WriteOverlay(dir, src.editedFiles())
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
			enabled := fmt.Sprintf("%s%s.Mutant == %q", d.receiver, configPath(t.name), m.name)
			if m.name == always {
				enabled = "true"
			}
			d.addBranch(enabled, body)
		}
	}
	return errors.Join(errs...)
}

// configPath returns the fields that lead from the receiver of a method to its Config.
func configPath(method string) string {
	switch {
	case strings.HasPrefix(method, "membership.planner."):
		return ".machine.cfg"
	case strings.HasPrefix(method, "node.") && !strings.HasPrefix(method, "node.environment."):
		return ".env.cfg"
	}
	return ".cfg"
}
