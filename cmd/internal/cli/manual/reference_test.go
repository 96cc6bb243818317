package manual

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/cli"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/metrics"
)

// references generates the pages of docs/reference, by their file names.
func references(t *testing.T) map[string]string {
	t.Helper()
	pages := map[string]string{
		"COMMANDS.md":       commandsReference(),
		"SETTINGS.md":       settingsReference(),
		"EXIT-STATUS.md":    "# Exit status\n\n" + text("exit-status") + "\n" + text("dmutexlab"),
		"ENVIRONMENT.md":    "# Environment of a command\n\n" + text("environment"),
		"METRIC-NAMES.md":   tablePage("Metrics", text("metrics"), "metric, kind, labels, meaning", metricRows(t)),
		"LOG-FIELDS.md":     tablePage("Fields of log lines", text("log-fields"), "field, meaning", logFieldRows(t)),
		"HTTP-REFERENCE.md": httpReference(t),
		"CODES.md":          codesReference(t),
	}
	for _, cmd := range commands() {
		pages[cli.ReferencePage(cmd)] = commandReference(cmd)
	}
	return pages
}

// tablePage returns a page that consists of an introduction and a table.
func tablePage(title, intro, columns string, rows [][]string) string {
	var p page
	p.add("# " + title)
	p.add(intro)
	p.table(columns, rows)
	return p.String()
}

func settingsReference() string {
	var rows [][]string
	for _, s := range settings() {
		meaning := sentence(s.flag.Meaning)
		if s.flag.Default != "" {
			meaning += "<br>Default: " + withCode(s.flag.Default) + "."
		}
		if s.reloadable {
			meaning += "<br>A reload applies it."
		}
		rows = append(rows, []string{code(s.key) + "<br>" + code(s.flag.Syntax) + "<br>" + code(s.variable), meaning})
	}
	return tablePage("Settings of the agent", text("settings"), "key in agent.toml<br>flag<br>variable, meaning", rows)
}

// commands returns the commands in the order of the help. Those without a group come last.
func commands() (cmds []*cobra.Command) {
	root := cli.NewCommand(cli.Streams{})
	for _, group := range append(root.Groups(), &cobra.Group{}) {
		cmds = append(cmds, slices.DeleteFunc(slices.Clone(root.Commands()), func(cmd *cobra.Command) bool { return cmd.GroupID != group.ID })...)
	}
	return cmds
}

// seeAlso ends the pages about commands.
const seeAlso = "[Exit status](EXIT-STATUS.md) · [Environment](ENVIRONMENT.md) · [Settings](SETTINGS.md) · " +
	"[Codes of errors](CODES.md)"

func commandsReference() string {
	var rows [][]string
	for _, cmd := range commands() {
		rows = append(rows, []string{fmt.Sprintf("[`%s`](%s)", cmd.Name(), cli.ReferencePage(cmd)), cmd.Short + "."})
	}
	return tablePage("Commands", text("dmutex"), "command, purpose", rows) + "See also: " + seeAlso
}

// commandReference returns the page of a command. The examples and the flags precede the sections
// of its text, except for a section that asks a question at the very beginning.
func commandReference(cmd *cobra.Command) string {
	intro, details, found := strings.Cut(text(cmd.Name()), "\n#### ")
	if found {
		details = "## " + strings.ReplaceAll(details, "\n#### ", "\n## ")
	}
	if title, _, _ := strings.Cut(details, "\n"); strings.HasSuffix(title, "?") {
		question, rest, found := strings.Cut(details, "\n## ")
		intro, details = intro+"\n"+question, ""
		if found {
			details = "\n## " + rest
		}
	}
	var p page
	p.add("# " + cmd.CommandPath())
	p.addf("```text\n%s\n```", cmd.UseLine())
	p.add(intro)
	p.add("## Examples")
	p.addf("```text\n%s\n```", regexp.MustCompile(`(?m)^  `).ReplaceAllString(cmd.Example, ""))
	if rows := flagRows(cmd); rows != nil {
		p.add("## Flags")
		p.table("flag, default, meaning", rows)
	}
	p.add(details)
	p.add("See also: [All commands](COMMANDS.md) · " + seeAlso)
	return p.String()
}

// flagRows describes the flags of a command. For the settings of the agent, it refers to their
// table.
func flagRows(cmd *cobra.Command) (rows [][]string) {
	hasSettings := cmd.Flags().Lookup("config") != nil
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		isSetting := hasSettings && slices.ContainsFunc(settings(), func(s setting) bool { return s.key == flag.Name })
		if f := cli.DescribeFlag(flag); !isSetting && flag.Name != "help" {
			rows = append(rows, []string{code(f.Syntax), withCode(f.Default), sentence(f.Meaning)})
		}
	})
	if hasSettings {
		rows = append(rows, []string{"`--SETTING VALUE`", "", "Each of the [settings](SETTINGS.md) is a flag too."})
	}
	return rows
}

// metricRows describes the metrics of a collector. Gathering would omit those without a value, so
// it reads their descriptors.
func metricRows(t *testing.T) (rows [][]string) {
	t.Helper()
	cfg := dmutex.Config{Credentials: dmutex.Insecure()}
	cfg.LeaseTTL = time.Second
	cfg.Name, cfg.Peers, cfg.Role = "a", []dmutex.Peer{{Name: "a"}}, dmutex.RoleStandalone
	node, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = node.Close(t.Context()) }()
	collector := metrics.NewCollector(node)
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	kinds := make(map[string]string)
	for _, f := range families {
		kinds[f.GetName()] = strings.ToLower(f.GetType().String())
	}
	descs := make(chan *prometheus.Desc, 1000)
	collector.Describe(descs)
	close(descs)
	for desc := range descs {
		parts := regexp.MustCompile(`fqName: "(\w+)", help: ("(?:\\.|[^"])*").*variableLabels: \{(.*)\}\}`).FindStringSubmatch(desc.String())
		if parts == nil {
			t.Fatalf("cannot parse %s", desc)
		}
		name := parts[1]
		if kinds[name] == "" { // A histogram always has a value.
			kinds[name] = map[bool]string{true: "counter", false: "gauge"}[strings.HasSuffix(name, "_total")]
		}
		help, _ := strconv.Unquote(parts[2])
		rows = append(rows, []string{code(name), kinds[name], code(strings.Split(parts[3], ",")...), help})
	}
	return rows
}

// logFieldRows describes the constants of package logging by their comments.
func logFieldRows(t *testing.T) (rows [][]string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "../../../../dmutex/x/logging/keys.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	for n := range ast.Preorder(file) {
		if constant, ok := n.(*ast.ValueSpec); ok {
			name, _ := strconv.Unquote(constant.Values[0].(*ast.BasicLit).Value)
			rows = append(rows, []string{code(name), strings.TrimSpace(constant.Comment.Text())})
		}
	}
	return rows
}
