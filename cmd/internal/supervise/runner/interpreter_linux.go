package runner

import (
	"bufio"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
)

// checkInterpreters returns an error if something that is needed to start the program is missing.
func checkInterpreters(path string) error {
	if _, err := os.Stat(selfPath); err != nil {
		return errors.New("/proc is not mounted, and dmutex needs it to supervise commands")
	}
	for _, name := range interpreters(path) {
		if _, err := lookPath(name); err != nil {
			return fmt.Errorf("it needs %q: %w", name, err)
		}
	}
	return nil
}

// interpreters returns the programs that are needed to execute the file. For a binary that is its
// dynamic loader. For a script it is the program after "#!", and the program that env will search
// for. interpreters returns nil if the file cannot be read.
func interpreters(path string) []string {
	file, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer func() { _ = file.Close() }()
	if binary, err := elf.NewFile(file); err == nil {
		for _, part := range binary.Progs {
			if part.Type == elf.PT_INTERP {
				name, _ := io.ReadAll(part.Open())
				return []string{strings.TrimRight(string(name), "\x00")}
			}
		}
		return nil
	}
	const longest = 256 // The kernel reads no more of the first line.
	line, _ := bufio.NewReader(io.NewSectionReader(file, 0, longest)).ReadString('\n')
	line, isScript := strings.CutPrefix(line, "#!")
	// The kernel treats a carriage return as part of the name.
	words := strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(" \t\n", r) })
	switch {
	case !isScript || len(words) == 0:
		return nil
	case len(words) == 2 && filepath.Base(words[0]) == "env" && isProgramOfEnv(words[1]):
		return words
	}
	return words[:1]
}

// isProgramOfEnv reports whether env takes an argument as a program rather than a flag or variable.
func isProgramOfEnv(arg string) bool {
	return !strings.HasPrefix(arg, "-") && !strings.Contains(arg, "=")
}
