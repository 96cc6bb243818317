package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/transport/advice"
)

// checkVersion is that of the JSON of agent --check.
const checkVersion = 1

// checkReport is what agent --check prints.
type checkReport struct {
	Version  int              `json:"version"`
	Settings []checkedSetting `json:"settings"`
	Expires  time.Time        `json:"expires,omitzero"` // the certificate
	Change   *peerChange      `json:"change,omitempty"` // absent: the running agent has these peers, or none answers
	Warnings []string         `json:"warnings"`
	Hints    []string         `json:"hints"` // what is right, and would be better otherwise
	Faults   []string         `json:"faults"`
}

// checkedSetting is a setting with its value. Of secrets it has the file's name only.
type checkedSetting struct {
	Name   string `json:"name"`
	Value  string `json:"value"`
	Source string `json:"source"` // default, profile, FILE:LINE, variable, flag or what it follows from
}

// check prints the configuration, and what is wrong with it. running is nil when no agent answers.
func (c *agentConfig) check(ctx context.Context, streams Streams, asJSON bool, running *status.Node, fault error) error {
	listen, warnings, wrongHost := c.node.Check(ctx)
	fault = errors.Join(fault, inFlags(wrongHost))
	report := checkReport{
		Version: checkVersion, Settings: c.resolved(listen), Warnings: append([]string{}, warnings...), Hints: c.hints(), Faults: faultsOf(fault),
	}
	if running != nil && fault == nil {
		report.compare(c, running)
	}
	if c.node.TLS != nil {
		report.Expires = c.node.TLS.Expires()
		if time.Until(report.Expires) < status.ExpiryWarning {
			report.Warnings = append(report.Warnings, expiresSoon)
		}
	}
	for _, name := range unknownVariables(os.Environ()) {
		report.Warnings = append(report.Warnings, name+" is not a setting, and is ignored"+nearestVariable(name))
	}
	if asJSON {
		encoder := json.NewEncoder(streams.Out)
		encoder.SetIndent("", "  ")
		encoder.SetEscapeHTML(false)
		if err := encoder.Encode(report); err != nil {
			return err
		}
	} else if err := report.print(streams.Out, streams.Err); err != nil {
		return err
	}
	if fault != nil {
		return &exitError{status: exitUsage}
	}
	return nil
}

// print writes settings to out, and warnings and faults to stderr. All of it can
// come from files, so nothing of it may change a screen.
func (r *checkReport) print(out, stderr io.Writer) error {
	rows := [][]string{{"SETTING", "VALUE", "FROM"}}
	for _, s := range r.Settings {
		rows = append(rows, []string{s.Name, cmp.Or(s.Value, "-"), s.Source})
	}
	if _, err := io.WriteString(out, table(rows)+r.Change.text()); err != nil {
		return err
	}
	for _, w := range r.Warnings {
		fmt.Fprintf(stderr, "warning: %s\n", plainText(w))
	}
	for _, h := range r.Hints {
		fmt.Fprintf(stderr, "hint: %s\n", plainText(h))
	}
	for _, f := range r.Faults {
		fmt.Fprintf(stderr, "fault: %s\n", plainText(f))
	}
	if len(r.Faults) == 0 {
		text := "the configuration is valid"
		if !r.Expires.IsZero() {
			text += ", and the certificate until " + r.Expires.Format(time.DateOnly)
		}
		fmt.Fprintln(out, text)
	}
	return nil
}

// hints says what works and would better be done otherwise.
func (c *agentConfig) hints() []string {
	hints := []string{}
	if n := len(c.node.Peers); n > 0 && n%2 == 0 {
		hint := fmt.Sprintf("%d members survive no more failures than %d: a majority of them is %d; use 3, 7 or 15", n, n-1, n/2+1)
		if n == 2 {
			hint = "of 2 members both must be up for anybody to get a lock: use 3, 7 or 15"
		}
		hints = append(hints, hint)
	}
	return hints
}

// resolved lists all settings. listen is where the node listens.
func (c *agentConfig) resolved(listen string) []checkedSetting {
	var all []checkedSetting
	for _, s := range agentSettings() {
		one := checkedSetting{Name: s.name, Value: s.show(c), Source: cmp.Or(sourceText(c.sources[s.name], s.name), c.defaultSource(s.name))}
		if s.name == "listen" {
			one.Value = listen
		}
		all = append(all, one)
	}
	if c.token != "" && c.tokenFile == "" {
		all = append(all, checkedSetting{Name: "api-token", Value: "(hidden)", Source: tokenVariable})
	}
	return all
}

// sourceText is a source without the setting's name, which FILE:LINE carries for messages.
func sourceText(source, name string) string { return strings.TrimSuffix(source, ": "+name) }

// defaultSource says where the value of a setting is from that was not given.
func (c *agentConfig) defaultSource(name string) string {
	switch {
	case c.node.Standalone && (name == "name" || name == "peers"):
		return "--dev"
	case name == "ttl":
		return "profile " + c.profile
	case name == "name" && c.node.Name != "", name == "listen" && c.ownAddress() != "" && !c.node.Client:
		return "peers"
	}
	return "default"
}

// ownAddress is where the list of peers has this node.
func (c *agentConfig) ownAddress() string {
	for _, p := range c.node.Peers {
		if p.Name == c.node.Name {
			return p.Addr
		}
	}
	return ""
}

// splitFaults takes joined errors apart; nil makes none.
func splitFaults(err error) []error {
	if err == nil {
		return nil
	}
	var joined interface {
		error
		Unwrap() []error
	}
	if errors.As(err, &joined) && joined.Error() == err.Error() {
		parts := joined.Unwrap()
		if whole := errors.Join(parts...); whole != nil && whole.Error() == err.Error() { // joined, and not one text about several
			var faults []error
			for _, part := range parts {
				faults = append(faults, splitFaults(part)...)
			}
			return faults
		}
	}
	return []error{err}
}

// faultsOf are the texts of joined errors, for a screen.
func faultsOf(err error) []string {
	texts := []string{}
	for _, fault := range splitFaults(err) {
		texts = append(texts, ownWords(advice.Add(fault).Error()))
	}
	return texts
}
