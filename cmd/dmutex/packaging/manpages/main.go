// Command manpages writes a manual page for each command of dmutex. The release script runs it.
//
// Usage:
//
//	manpages DIR
package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra/doc"

	"github.com/treequorum/dmutex/cmd/internal/cli"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: manpages DIR")
		os.Exit(2)
	}
	if err := write(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "manpages:", err)
		os.Exit(1)
	}
}

// write creates dir if necessary, and writes the pages into it. Their date is SOURCE_DATE_EPOCH if
// that variable is set.
func write(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	root := cli.NewCommand(cli.Streams{})
	root.DisableAutoGenTag = true
	for _, cmd := range append(root.Commands(), root) {
		if cmd.Long != "" { // The generator expects Markdown, but the help is preformatted text.
			cmd.Long = "```\n" + cmd.Long + "\n```"
		}
	}
	return doc.GenManTree(root, &doc.GenManHeader{Section: "1", Source: "dmutex"}, dir)
}
