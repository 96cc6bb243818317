package docs

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// root is the root directory of the repository.
const root = "../../.."

// read returns the contents of a file, given its path below root.
func read(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// texts returns the contents of all files in the repository that have one of the extensions, by
// path.
func texts(t *testing.T, extensions ...string) map[string]string {
	t.Helper()
	found := make(map[string]string)
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		generated := []string{".git", ".mypy_cache", "bin", "build", "dist", "node_modules"}
		if err != nil || entry.IsDir() && slices.Contains(generated, entry.Name()) {
			return filepath.SkipDir
		}
		if entry.IsDir() || !slices.Contains(extensions, filepath.Ext(path)) {
			return nil
		}
		text, err := os.ReadFile(path)
		found[path] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// block is a fenced code block of a document.
type block struct {
	file string
	line int
	info string // The info string follows the opening fence.
	text string
}

func (b block) String() string { return fmt.Sprintf("%s:%d", b.file, b.line) }

// userPages returns the paths below root of all pages in docs that are meant for users.
func userPages(t testing.TB) []string {
	t.Helper()
	var pages []string
	for _, pattern := range []string{"docs/*.md", "docs/*/*.md"} {
		matches, err := fs.Glob(os.DirFS(root), pattern)
		if err != nil {
			t.Fatal(err)
		}
		pages = append(pages, matches...)
	}
	return slices.DeleteFunc(pages, func(page string) bool {
		return strings.HasPrefix(page, "docs/internals/") || strings.HasPrefix(page, "docs/compare/")
	})
}

// blocks returns the fenced blocks of the README and of the pages for users.
func blocks(t testing.TB) []block {
	t.Helper()
	var all []block
	for _, page := range append(userPages(t), "README.md") {
		all = append(all, blocksOf(filepath.Base(page), read(t, page))...)
	}
	return all
}

// blocksOf returns the fenced blocks of one document.
func blocksOf(file, text string) []block {
	const fence = "```"
	var all []block
	var open *block
	number := 0
	for line := range strings.Lines(text) {
		number++
		switch {
		case open == nil && strings.HasPrefix(line, fence):
			open = &block{file: file, line: number, info: strings.TrimSpace(line[len(fence):])}
		case open != nil && strings.HasPrefix(line, fence):
			all, open = append(all, *open), nil
		case open != nil:
			open.text += line
		}
	}
	return all
}

// script returns the bash code that runs the block on its machines. It returns an empty string for
// a block that is not part of a script.
func (b block) script() string {
	machine, remote := strings.CutPrefix(b.info, "sh run on ")
	switch {
	case b.info == "sh run":
		return b.text
	case !remote:
		return ""
	case machine != "all":
		return fmt.Sprintf("ssh %s bash -eu <<'END OF BLOCK'\n%sEND OF BLOCK\n", machine, b.text)
	}
	return fmt.Sprintf("for machine in h1 h2 h3; do ssh $machine bash -eu <<'END OF BLOCK' & all+=\" $!\"\n%sEND OF BLOCK\ndone\n"+
		"for one in $all; do wait $one; done\n", b.text)
}

// clientNeeds maps the info strings of the runnable blocks in HTTP.md to the programs that they
// need. The first entry is the command that runs the block.
func clientNeeds() map[string][]string {
	return map[string][]string{
		"sh calls": {"sh -e", "curl", "jq"}, "sh client": {"sh"}, "python client": {"python3"},
	}
}
