// Package problem is the catalog of what can be wrong with a node, and rates the health of a
// cluster. The log, the events, the status and the metrics all take their codes and texts from it.
//
// This package is not covered by the compatibility promise of package dmutex, but the codes are.
package problem

import (
	"cmp"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/dmutex/x/logging"
)

// Class says where a problem appears, and how it affects the health.
type Class uint8

// The classes of problems.
const (
	// Warning is the default. The health is "warning", and the summary ends with the problem.
	Warning Class = iota
	// Cause is like Warning, but explains why members are missing, so the summary begins with it.
	Cause
	// Absence concerns the state of the members, from which the health and the summary already follow.
	Absence
	// Outage says what fails although locks work. The log omits it, because it has the causes.
	Outage
	// Refusal says why the node acquires no lock, so the health is "critical". The log omits it.
	Refusal
	// Phase is a normal stage of a start. It appears only as the reason why a node is not ready.
	Phase
	// LogOnly never appears in the status. Either an unauthenticated peer can cause the problem, or
	// it names a lock that the reader of the status may not be allowed to see.
	LogOnly
)

// Never is a delay or a lifetime that does not end.
const Never = time.Duration(math.MaxInt64)

// Kind is the entry of the catalog for one code.
//
// Its texts are templates. In them, $members and $fact stand for the fields of a [Finding], $self
// for the node that has found the problem, and ${one|many} for the form that agrees with $members.
type Kind struct {
	Code     string
	Class    Class
	Text     string // what is wrong
	Advice   string // the details, and what to do
	Resolved string // the log line for the end of the problem; the default quotes Text
	// Lasts is how long [Reporter.Report] keeps the problem present. Zero means until it is resolved.
	Lasts time.Duration
}

// KindOf returns the entry for a code. A code of a later version gets a general entry.
func KindOf(code string) Kind {
	for _, group := range groups() {
		for _, k := range group() {
			if k.Code == code {
				return k
			}
		}
	}
	return Kind{Text: "$self has the problem " + code, Advice: `run "dmutex status" there`}
}

// Select returns the problems of the given classes. The problem of another node is a Warning,
// because it says nothing about the locks of the inspecting node.
func Select(all []status.Problem, classes ...Class) []status.Problem {
	return slices.DeleteFunc(slices.Clone(all), func(p status.Problem) bool {
		class := Warning
		if p.Node == "" {
			class = KindOf(p.Code).Class
		}
		return !slices.Contains(classes, class)
	})
}

// Finding is one occurrence of a problem.
type Finding struct {
	Code    string
	Fact    string   // a detail, such as the text of an error
	Members []string // the nodes that the problem concerns
}

// New returns a finding.
func New(code, fact string, members ...string) Finding { return Finding{code, fact, members} }

// Describe fills in the texts of a finding. The reporter is the member that has made the finding,
// or is empty for this node.
func (f Finding) Describe(reporter string) status.Problem {
	k := KindOf(f.Code)
	if reporter != "" && !slices.Equal(f.Members, []string{reporter}) {
		k.Text = "$self reports that " + k.Text
	}
	return status.Problem{
		Code:    f.Code,
		Node:    reporter,
		Members: slices.Clone(f.Members),
		Text:    f.fill(k.Text, reporter),
		Advice:  f.fill(k.Advice, reporter),
	}
}

// String returns the text and the advice as one sentence.
func (f Finding) String() string { return f.Describe("").String() }

// Resolved returns the log line for the end of the problem.
func (f Finding) Resolved() string {
	k := KindOf(f.Code)
	return f.fill(cmp.Or(k.Resolved, "it is no longer true that "+k.Text), "")
}

// Err returns the error of a call that fails because of the problem.
func (f Finding) Err(code status.Code) *status.Error {
	return &status.Error{Code: code, Message: f.String(), Problem: f.Code}
}

func (f Finding) fill(template, reporter string) string {
	return os.Expand(template, func(variable string) string {
		switch variable {
		case "members":
			return strings.Join(f.Members, ", ")
		case "fact":
			return f.Fact
		case "self":
			return cmp.Or(reporter, "this node")
		}
		one, many, _ := strings.Cut(variable, "|")
		return explain.Plural(len(f.Members), one, many)
	})
}

// Reporter receives the problems that a node cannot find by examining its own state. Its methods
// are safe for concurrent use, and do not block.
type Reporter interface {
	// Report makes a problem present for [Kind].Lasts, and logs it. It replaces an earlier report with
	// the same code. A problem that ends by itself is logged only once while it keeps recurring.
	Report(code, fact string)
	// Resolve ends a reported problem. It does nothing if the problem is absent.
	Resolve(code string)
}

// Log logs an incident, which is a warning that has no duration and therefore no [Kind].
func Log(log logrus.FieldLogger, code, message string) {
	log.WithField(logging.ReasonKey, code).Warn(message)
}
