// Command overlay prepares a build in which every node has one mutant. It writes the edited source
// into a directory, and prints the argument for the flag -overlay of the go command:
//
//	overlay=$(go run ./node/lab/mutant/overlay ManyGrants "$(mktemp -d)")
//	go build -overlay "$overlay" -o bin/dmutex-mutant ./cmd/dmutex
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/treequorum/dmutex/node/lab/mutant"
)

func main() {
	path, err := write(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "overlay:", err)
		os.Exit(1)
	}
	fmt.Fprintln(os.Stdout, path)
}

func write(args []string) (string, error) {
	if len(args) != 2 {
		return "", errors.New("usage: overlay MUTANT DIRECTORY")
	}
	if err := mutant.Check(args[0]); err != nil {
		return "", err
	}
	return mutant.WriteOverlay(args[1], args[0])
}
