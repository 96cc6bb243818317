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

// reference generates docs/reference/REFERENCE.md.
func reference(t *testing.T) string {
	t.Helper()
	var p page
	p.add("# Reference")
	p.add("[Commands](#commands) · [Settings](#settings) · [Exit status](#exit-status) · " +
		"[Environment](#environment-of-a-command) · [Metrics](#metrics) · [Logs](#fields-of-log-lines) · " +
		"[Codes](CODES.md)")
	p.add("## Commands")
	addCommands(&p)
	p.add("## Settings")
	p.add(text("settings"))
	var rows [][]string
	for _, s := range settings() {
		reload := map[bool]string{true: "yes", false: "no"}[s.reloadable]
		rows = append(rows, []string{code(s.key), code(s.flag.Syntax) + "<br>" + code(s.variable), withCode(s.flag.Default), reload, sentence(s.flag.Meaning)})
	}
	p.table("key in agent.toml, flag and variable, default, reload, meaning", rows)
	p.add("## Exit status")
	p.add(text("exit-status"))
	p.add(text("dmutexlab"))
	p.add("## Environment of a command")
	p.add(text("environment"))
	p.add("## Metrics")
	p.add(text("metrics"))
	p.table("metric, kind, labels, meaning", metricRows(t))
	p.add("## Fields of log lines")
	p.add(text("log-fields"))
	p.table("field, meaning", logFieldRows(t))
	return p.String()
}

func addCommands(p *page) {
	root := cli.NewCommand(cli.Streams{})
	var cmds []*cobra.Command
	for _, group := range append(root.Groups(), &cobra.Group{}) { // The commands without a group come last.
		cmds = append(cmds, slices.DeleteFunc(slices.Clone(root.Commands()), func(cmd *cobra.Command) bool { return cmd.GroupID != group.ID })...)
	}
	var rows [][]string
	for _, cmd := range cmds {
		rows = append(rows, []string{fmt.Sprintf("[`%s`](#dmutex-%[1]s)", cmd.Name()), cmd.Short + "."})
	}
	p.add(text("dmutex"))
	p.table("command, purpose", rows)
	for _, cmd := range cmds {
		p.add("### " + cmd.CommandPath())
		p.addf("```text\n%s\n```", cmd.UseLine())
		intro, sections, _ := strings.Cut(text(cmd.Name()), "\n#### ")
		p.add(intro)
		p.addf("```text\n%s\n```", regexp.MustCompile(`(?m)^  `).ReplaceAllString(cmd.Example, ""))
		p.table("flag, default, meaning", flagRows(cmd))
		if sections != "" {
			p.add("#### " + sections)
		}
	}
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
		rows = append(rows, []string{"`--SETTING VALUE`", "", "Each of the [settings](#settings) is a flag too."})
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
