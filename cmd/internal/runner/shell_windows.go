package runner

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/windows"
)

// Shell is the program that runs the line of a [Check].
const Shell = "cmd"

// newShellJob is like newJob, for a line of [Shell].
func newShellJob(line string, env []string, streams [3]*os.File) (*job, error) {
	system, err := windows.GetSystemDirectory()
	if err != nil {
		return nil, os.NewSyscallError("GetSystemDirectory", err)
	}
	return newJob(filepath.Join(system, Shell+".exe"), Shell+` /S /C "`+line+`"`, env, streams)
}

// newCommandJob is like newJob, for a program or a batch file.
func newCommandJob(cfg *Config) (*job, error) {
	streams := [3]*os.File{cfg.Stdin, cfg.Stdout, cfg.Stderr}
	if !slices.Contains([]string{".bat", ".cmd"}, strings.ToLower(filepath.Ext(cfg.Path))) {
		return newJob(cfg.Path, windows.ComposeCommandLine(cfg.Args), cfg.Env, streams)
	}
	words := []string{quoteForShell(filepath.FromSlash(cfg.Path))}
	for _, arg := range cfg.Args[1:] {
		words = append(words, quoteForShell(arg))
	}
	return newShellJob(strings.Join(words, " "), cfg.Env, streams)
}

// quoteForShell keeps [Shell] from splitting a word, and from treating a part of it as an operator.
// The shell still expands %NAME%.
func quoteForShell(word string) string {
	if word != "" && !strings.ContainsAny(word, " \t\"&|<>^(),;=") {
		return word
	}
	return `"` + strings.ReplaceAll(word, `"`, `""`) + `"`
}
