package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestRelativeLinksResolve(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^):]*)\)`)
	links := 0
	for path, text := range texts(t, ".md") {
		for _, found := range link.FindAllStringSubmatch(text, -1) {
			links++
			file, heading, _ := strings.Cut(found[1], "#")
			target := path
			if file != "" {
				target = filepath.Join(filepath.Dir(path), file)
			}
			if !resolves(target, heading) {
				t.Errorf("%s links to %s, which does not exist", path, found[1])
			}
		}
	}
	if links < 50 {
		t.Errorf("only %d links were found", links)
	}
}

// resolves reports whether the file exists and, unless heading is empty, has a heading with that
// anchor.
func resolves(file, heading string) bool {
	if heading == "" {
		_, err := os.Stat(file)
		return err == nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return false
	}
	for line := range strings.Lines(string(text)) {
		if title := strings.TrimLeft(line, "#"); title != line && anchor(title) == heading {
			return true
		}
	}
	return false
}

// anchor returns the fragment that GitHub generates for a heading.
func anchor(title string) string {
	title = strings.ReplaceAll(strings.ToLower(strings.TrimSpace(title)), " ", "-")
	return regexp.MustCompile(`[^\p{L}\p{N}_-]`).ReplaceAllString(title, "")
}
