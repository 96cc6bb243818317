package runner

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/windows"
)

// Shell is the program that runs the line of a [Check].
const Shell = "cmd"

// shellPrefix is what users write before a line of [Shell] to make it a command.
const shellPrefix = "cmd /c"

// newShellJob is like newJob, for a line of [Shell].
func newShellJob(line string, env []string, streams [3]*os.File) (*job, error) {
	system, err := windows.GetSystemDirectory()
	if err != nil {
		return nil, os.NewSyscallError("GetSystemDirectory", err)
	}
	// The registry must neither add commands (/D) nor change the syntax (/E and /V).
	return newJob(filepath.Join(system, Shell+".exe"), Shell+` /D /E:ON /V:OFF /S /C "`+line+`"`, env, streams)
}

// newCommandJob is like newJob, for a program or a batch file.
func newCommandJob(cfg *Config) (*job, error) {
	streams := [3]*os.File{cfg.Stdin, cfg.Stdout, cfg.Stderr}
	if !slices.Contains([]string{".bat", ".cmd"}, strings.ToLower(filepath.Ext(cfg.Path))) {
		return newJob(cfg.Path, windows.ComposeCommandLine(cfg.Args), cfg.Env, streams)
	}
	words := []string{quoteForShell(filepath.FromSlash(cfg.Path))}
	for _, arg := range cfg.Args[1:] {
		if strings.ContainsAny(arg, "\r\n") { // The shell would drop the rest of the line.
			return nil, errors.New("the arguments of a batch file cannot contain line breaks")
		}
		words = append(words, quoteForShell(arg))
	}
	return newShellJob(strings.Join(words, " "), cfg.Env, streams)
}

// quoteForShell keeps [Shell] from splitting a word, from expanding variables in it, and from
// treating a part of it as an operator. Rust's standard library uses the same method.
func quoteForShell(word string) string {
	if word != "" && !strings.ContainsAny(word, " \t\"&|<>^(),;=%") {
		return word
	}
	parts := strings.Split(word, `"`)
	for i, part := range parts {
		// The batch file may pass the word to a program, for which a backslash escapes a quote.
		parts[i] += part[len(strings.TrimRight(part, `\`)):]
	}
	const nothing = "%cd:~,%" // This empty substring of a variable keeps two percent signs from pairing.
	return `"` + strings.ReplaceAll(strings.Join(parts, `""`), "%", "%"+nothing) + `"`
}
