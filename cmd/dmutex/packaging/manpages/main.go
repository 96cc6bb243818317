// Command manpages writes a manual page for each command of dmutex. The release script runs it.
//
// Usage:
//
//	manpages DIR
package main

import (
	"fmt"
	"os"

	"github.com/treequorum/dmutex/cmd/internal/cli/manual"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: manpages DIR")
		os.Exit(2)
	}
	if err := manual.WritePages(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "manpages:", err)
		os.Exit(1)
	}
}
