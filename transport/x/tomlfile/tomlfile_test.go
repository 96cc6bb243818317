package tomlfile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyCostlyFilesAreRefused(t *testing.T) {
	many := func(text string) string { return strings.Repeat(text, 50) }
	for text, isRefused := range map[string]bool{
		"a = " + many("{a = "): true, "[" + many("a.") + "a]": true, many(`"a".`) + "a = 1": true, "a = " + many("["): true,
		`a = """x"""" ` + "\nb = " + many("{a = "): true, `a = "\\"` + "\nb = " + many("{a = "): true,
		`a = "` + many("{.[") + `"`: false, "# " + many("{.["): false, "a = [" + many("{b = 1.5},") + "]": false,
		"a = '''\n" + many("{.") + "'''": false, many("[[a.b]]\n"): false,
		strings.Repeat("[a]\n", 90_000): true, "[" + strings.Repeat("a", 300_000) + "]\n" + strings.Repeat("k=1\n", 3000): true,
		// These take hours if the time is quadratic.
		strings.Repeat(`\"""`+"\n", 1<<17): false, strings.Repeat(`\"`, 1<<18): false,
	} {
		path := filepath.Join(t.TempDir(), "a.toml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Read(path); (err != nil) != isRefused {
			t.Errorf("%.30q: got %v", text, err)
		}
	}
}
