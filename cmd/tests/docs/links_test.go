package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"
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

// The page of a registry shows the README of a package without the rest of the repository.
func TestPackagesCanBePublished(t *testing.T) {
	link := regexp.MustCompile(`(?m)\]\(([^)#][^):]*)\)|^\[.+]: ([^:\n]*)$`)
	for _, metadata := range []string{"dmutex/contrib/node/package.json", "dmutex/contrib/python/pyproject.toml"} {
		path := filepath.Join(root, metadata)
		text, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(text), "https://"+self) || strings.Contains(string(text), `"private"`) {
			t.Errorf("%s must name the repository, and must not be private: %v", metadata, err)
		}
		readme, err := os.ReadFile(filepath.Join(filepath.Dir(path), "README.md"))
		if relative := link.FindAll(readme, -1); relative != nil || err != nil {
			t.Errorf("the README beside %s has the relative links %q: %v", metadata, relative, err)
		}
	}
}

// ARCHITECTURE.md leads from the algorithm to the code, with links such as `member.grant`.
func TestLinkedMethodsExist(t *testing.T) {
	dir := filepath.Join(root, "docs/internals")
	page, err := os.ReadFile(filepath.Join(dir, "ARCHITECTURE.md"))
	links := regexp.MustCompile("\\[`(\\w+)\\.(\\w+)`]\\((.*?\\.go)\\)").FindAllStringSubmatch(string(page), -1)
	if err != nil || len(links) < 10 {
		t.Fatalf("only %d links to methods were found: %v", len(links), err)
	}
	for _, link := range links {
		source, _ := os.ReadFile(filepath.Join(dir, link[3])) // A missing file has no method either.
		if !strings.Contains(string(source), link[1]+") "+link[2]+"(") {
			t.Errorf("ARCHITECTURE.md links to %s, but that file does not declare the method", link[0])
		}
	}
}

// Messages, alerts, comments and scripts name files and packages by their path from the root, or by
// a URL that ends with that path.
func TestPathsIntoTheRepositoryResolve(t *testing.T) {
	// These names only look like paths: annotations of the chart, a protocol of TLS, and a tag. The
	// site's directory exists only after "make site".
	lookalikes := []string{
		"dmutex/revision", "dmutex/init-before", "dmutex/1", "dmutex/contrib/gocronlock/v1.2.3", "docs/.vitepress/dist",
	}
	separates := func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune("\"'`()[]<>=,;\\|", r) }
	mentions := 0
	for path, text := range texts(t, "", ".go", ".html", ".js", ".json", ".md", ".pml", ".py", ".service", ".sh",
		".toml", ".tpl", ".txt", ".yaml", ".yml") {
		text = strings.ReplaceAll(text, `\.`, ".") // A regular expression escapes the dots of a path.
		for word := range strings.FieldsFuncSeq(text, separates) {
			target, heading, ok := pathIn(word)
			if !ok || slices.Contains(lookalikes, target) {
				continue
			}
			mentions++
			if !resolves(filepath.Join(root, target), heading) && !isSymbol(target) {
				t.Errorf("%s names %s, which does not exist", path, word)
			}
		}
	}
	if mentions < 500 {
		t.Errorf("only %d paths were found", mentions)
	}
}

// pathIn returns the path from the root that a word names, and the heading that follows it. It
// ignores patterns and templates.
func pathIn(word string) (path, heading string, ok bool) {
	if !strings.Contains(word, "/") || strings.ContainsAny(word, "*${%@") {
		return "", "", false
	}
	word = strings.TrimRight(word, ".:")
	word, isURL := strings.CutPrefix(word, "https://"+self+"/blob/main/")
	word = strings.TrimPrefix(strings.TrimPrefix(word, "./"), self+"/")
	first, _, nested := strings.Cut(word, "/")
	isTopLevel := slices.Contains([]string{".ci", "cmd", "dmutex", "docs", "node", "quorum", "transport"}, first)
	path, heading, _ = strings.Cut(word, "#")
	return path, heading, isURL || nested && isTopLevel
}

// isSymbol reports whether a path is that of a package, followed by an exported name.
func isSymbol(path string) bool {
	dir, name, _ := strings.Cut(path, ".")
	return name != "" && unicode.IsUpper(rune(name[0])) && resolves(filepath.Join(root, dir), "")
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
	isDropped := func(r rune) bool { return !unicode.In(r, unicode.L, unicode.N) && r != '_' && r != '-' }
	title = strings.ReplaceAll(strings.ToLower(strings.TrimSpace(title)), " ", "-")
	return strings.Join(strings.FieldsFunc(title, isDropped), "")
}
