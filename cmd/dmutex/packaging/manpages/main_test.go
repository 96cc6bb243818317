package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPageHasTheHelpAndTheFlags(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "man")
	if err := write(dir); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(dir, "dmutex-lock.1"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`.TH "DMUTEX-LOCK" "1"`, ".SH DESCRIPTION\n.EX\n", "DMUTEX_TOKEN", "--try", "dmutex(1)"} {
		if !strings.Contains(string(page), want) {
			t.Errorf("the page lacks %q:\n%s", want, page)
		}
	}
}
