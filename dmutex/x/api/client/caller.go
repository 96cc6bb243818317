package client

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"unicode"

	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/explain"
)

const maxLabelBytes = 128

// Caller is how a process appears to operators, unless a call describes it.
type Caller struct {
	// Label is the default of [Options.Label].
	Label string
	// Process has no start time, so the agent only shows it.
	Process wire.Process
}

// ThisProcess describes the calling process by the file name of its program. Labels are public, and
// any argument may be a secret.
func ThisProcess() Caller {
	c := Caller{Process: wire.Process{PID: os.Getpid()}}
	if len(os.Args) > 0 {
		c.Label = LabelOf(filepath.Base(os.Args[0]))
	}
	link, _ := os.Readlink("/proc/self/ns/pid") // Only Linux has namespaces.
	_, _ = fmt.Sscanf(link, "pid:[%d]", &c.Process.Namespace)
	return c
}

// LabelOf makes a valid label of any text.
func LabelOf(text string) string {
	text = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return -1
		}
		return r
	}, strings.ToValidUTF8(text, ""))
	return explain.Truncate(text, maxLabelBytes)
}
