package ci

import (
	"go/build"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

// wrappers returns the scripts and shell functions that run "go test", and the arguments with which
// they select packages and files.
func wrappers() map[string]string {
	const acceptance = "-C cmd/tests/acceptance -tags acceptance"
	return map[string]string{
		"gotest":         "-tags slow",
		"grid":           "-tags slow ./cmd/tests/grid",
		"$(RACE)":        "-tags full",
		"acceptance":     acceptance,
		"drives":         acceptance,
		".ci/acceptance": acceptance,
		".ci/kubernetes": "-tags kubernetes ./cmd/tests/kubernetes",
		".ci/wine":       "GOOS=windows",
	}
}

// command is the words of one line of a script, without their quotes.
type command []string

// commands returns the lines of a script. It expands the wrappers, and the variables whose values
// are in single quotes.
func commands(script string) (all []command) {
	for _, match := range regexp.MustCompile(`(\w+)='(.*)'`).FindAllStringSubmatch(script, -1) {
		script = regexp.MustCompile(`\$`+match[1]+`\b`).ReplaceAllLiteralString(script, match[2])
	}
	script = regexp.MustCompile(`\s(-\w+)=`).ReplaceAllString(script, " $1 ")
	script = strings.NewReplacer("\\\n", " ", "$$", "$").Replace(script)
	words := regexp.MustCompile(`'[^']*'|"[^"]*"|[^\s;]+`)
	for line := range strings.Lines(script) {
		var c command
		for _, word := range words.FindAllString(line, -1) {
			if word[0] == '#' {
				break
			}
			c = append(c, strings.Trim(word, `'"`))
			c = append(c, strings.Fields(wrappers()[word])...)
		}
		all = append(all, c)
	}
	return all
}

// value returns the argument of a flag, or "".
func (c command) value(flag string) string {
	if i := slices.Index(c, flag); i >= 0 && i+1 < len(c) {
		return c[i+1]
	}
	return ""
}

// directories returns the directories of the packages that the command names.
func (c command) directories(t *testing.T) (dirs []string) {
	t.Helper()
	base := filepath.Join(root, c.value("-C"))
	for _, word := range c {
		if !strings.HasPrefix(word, "./") {
			continue
		}
		top, recursive := strings.CutSuffix(word, "/...")
		err := filepath.WalkDir(filepath.Join(base, top), func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.IsDir() {
				return err
			}
			dirs = append(dirs, path)
			if !recursive || entry.Name() == ".git" {
				return fs.SkipDir
			}
			return nil
		})
		if err != nil {
			t.Fatalf("%s: %v", c, err)
		}
	}
	if dirs == nil {
		return []string{base}
	}
	return dirs
}

// functions returns the names of the test functions that the command compiles, and that begin with
// a prefix, such as "Test".
func (c command) functions(t *testing.T, prefix string) (names []string) {
	t.Helper()
	target := build.Default
	target.BuildTags = strings.Split(c.value("-tags"), ",")
	target.GOOS = "linux"
	if slices.Contains(c, "GOOS=windows") {
		target.GOOS = "windows"
	}
	declaration := regexp.MustCompile(`\nfunc (` + prefix + `\w*)\(\w+ \*testing\.[TBF]\)`)
	for _, dir := range c.directories(t) {
		files, _ := filepath.Glob(filepath.Join(dir, "*_test.go")) // The pattern is valid.
		for _, file := range files {
			if compiled, _ := target.MatchFile(dir, filepath.Base(file)); !compiled {
				continue
			}
			for _, match := range declaration.FindAllStringSubmatch(read(t, file), -1) {
				names = append(names, match[1])
			}
		}
	}
	return names
}

// skips reports whether the flag -skip excludes a test.
func (c command) skips(test string) bool {
	return c.value("-skip") != "" && regexp.MustCompile(c.value("-skip")).MatchString(test)
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
