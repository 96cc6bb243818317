// Command dmutex runs a member of a lock cluster, and runs commands under a lock. See dmutex
// --help.
package main

import (
	"os"
	_ "time/tzdata" // The periods of jobs need time zones, which many container images lack.

	"github.com/treequorum/dmutex/cmd/internal/cli"
)

func main() { os.Exit(cli.Main()) }
