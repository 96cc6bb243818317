package simcmd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/node/lab/internal/sim"
)

// The files in node/testdata/transcripts must show what the core does today.
func TestTranscripts(t *testing.T) {
	const dir = "../../testdata/transcripts"
	index, err := os.ReadFile(filepath.Join(dir, "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	for i, sc := range sim.Transcripts() {
		t.Run(sc.Name, func(t *testing.T) {
			var out strings.Builder
			if status := Main([]string{"scenario", sc.Name, "--ascii"}, &out, &out); status != 0 {
				t.Fatalf("exit status %d:\n%s", status, &out)
			}
			file := fmt.Sprintf("%02d-%s.txt", i+1, sc.Name)
			wantGolden(t, filepath.Join(dir, file), strings.TrimSpace(out.String())+"\n")
			if !strings.Contains(string(index), "("+file+")") {
				t.Errorf("README.md in %s has no link to %s", dir, file)
			}
		})
	}
	if files, _ := filepath.Glob(filepath.Join(dir, "*.txt")); len(files) != len(sim.Transcripts()) {
		t.Errorf("%s has %d transcripts, want %d: delete those without a scenario", dir, len(files), len(sim.Transcripts()))
	}
}
