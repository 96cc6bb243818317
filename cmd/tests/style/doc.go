// Package style contains only a test. It is the linter for the rules of CONTRIBUTING.md that keep
// one idea on each line, which golangci-lint cannot check. It reads every Go file of the repository
// except the tests, including the files for other systems and the nested modules.
package style
