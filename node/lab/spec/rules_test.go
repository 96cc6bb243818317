package spec

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// notNeededForSafety gives the reason why the theorems do not depend on a rule.
var notNeededForSafety = map[string]string{
	"R2":  "A member of the specification may grant any request, so the order of its queue is free.",
	"R3":  "A member may grant a request that has ended, because such a grant never counts.",
	"R4":  "Any message may be used any number of times, and a member may reply at any time.",
	"R6":  "An Inquire only prompts a Yield, and a requester that does not hold may always yield.",
	"R16": "A Request only prompts a grant, and a member may grant without being asked.",
	"R21": "A lease may rely on any quorum, so it does not matter which members a requester selects.",
	"R22": "Sending nothing to a member has the same effect as losing the messages.",
	"R23": "A requester that does not hold the lock may end its request at any time.",
	"R24": "Additional grants only help to renew a lease, and each renewal needs a quorum anyway.",
	"R26": "A TryLock acquires the lock like any other call, and it may give up at any time.",
	"R30": "The proof assumes that a member's processes never overlap; this rule detects if they do.",
	"R31": "Timestamps only order the queues, which the specification leaves free.",
	"R33": "A member may cast any vote that R14 allows, whether or not a requester asks for it.",
	"R36": "Admin messages change no grant, vote or session.",
	"R48": "A drain only collects grants and renewals, so that leases outlast a restart.",
	"R50": "The order of waiters affects only fairness.",
	"R52": "A cached lock has no holder, so its request may end at any time.",
	"R53": "A later retry has the same effect as a delayed message.",
	"R55": "Holding back a Request has the same effect as delaying it.",
	"R56": "Pacing delays only renewals, and a lease without a renewal ends at its deadline.",
	"R58": "A member may grant any request that R1 allows, so requests may queue in any order.",
	"R60": "A TryLock acquires a slot like any other call, whichever slots it requests.",
	"R61": "A watch changes no grant, vote or session, except through Validate (R9).",
	"R62": "An observer's result is a hint, and no lease relies on it.",
	"R63": "An announcement changes no grant, and additional grants only help to renew a lease.",
	"R64": "A lease may rely on any tree quorum, however far away its members are.",
	"R65": "Requesting more grants changes no condition of a lease or of a commit.",
	"R68": "A StepDown only prompts an Unlock, after which any local caller may get the lock or none.",
	"R70": "The log of holders only emits events, and its messages change no grant, vote or session.",
	"R71": "Skipping a KeepAlive has the same effect as losing it.",
	"R69": "A Promote only changes a timestamp, and the specification leaves the order of the queues free.",
}

// outsideTheProof lists the rules on which safety depends, but whose situations the specification
// excludes. Only the simulator checks them. R28 and R44 concern members without state directories,
// and R45 covers a change of the TTL.
var outsideTheProof = []string{"R28", "R44", "R45"}

// furtherRules is the page with the rules that node/doc.go leaves out.
const furtherRules = "../../../docs/internals/RULES.md"

// findRules returns the distinct matches of a pattern's group in the files.
func findRules(t *testing.T, pattern string, files ...string) (rules []string) {
	t.Helper()
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
			rules = append(rules, string(match[1]))
		}
	}
	slices.Sort(rules)
	return slices.Compact(rules)
}

// The author of a new rule in package node must decide whether safety depends on it.
func TestEachRuleIsAccountedFor(t *testing.T) {
	groups := map[string][]string{}
	for group, rules := range map[string][]string{
		"the specification":  findRules(t, `\b(R\d+)\b`, "lock.go", "token.go", "version.go", "move.go"),
		"notNeededForSafety": slices.Collect(maps.Keys(notNeededForSafety)),
		"outsideTheProof":    outsideTheProof,
	} {
		for _, rule := range rules {
			groups[rule] = append(groups[rule], group)
		}
	}
	for _, rule := range findRules(t, `(?m)^(?://\t|### )(R\d+) `, "../../doc.go", furtherRules) {
		if len(groups[rule]) != 1 {
			t.Errorf("%s is in %q, but it must be in exactly one of the specification, "+
				"notNeededForSafety and outsideTheProof", rule, groups[rule])
		}
		delete(groups, rule)
	}
	for rule, in := range groups {
		t.Errorf("%s is in %q, but neither node/doc.go nor RULES.md has such a rule", rule, in)
	}
}

// RULES.md has the rules that do not exist for safety, so it must name those that can break safety.
func TestFurtherRulesOfTheSpecificationAreNamed(t *testing.T) {
	want := slices.DeleteFunc(findRules(t, `(?m)^### (R\d+) `, furtherRules), func(rule string) bool {
		return notNeededForSafety[rule] != ""
	})
	list := strings.Join(want, ", ") + "."
	if !slices.Contains(findRules(t, `(?m)^(R\d+, .*)$`, furtherRules), list) {
		t.Errorf("RULES.md must have the line %q", list)
	}
}
