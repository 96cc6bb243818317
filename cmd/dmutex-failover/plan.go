package main

import (
	"net/netip"
	"slices"
	"strings"
)

// action is what a change does with an address.
type action string

const (
	add    action = "add"
	remove action = "remove"
)

// change adds an address to a record or removes an address from it.
type change struct {
	action action
	addr   netip.Addr
	// conditions must all be true for the change to be correct. The first condition is the reason
	// for the change.
	conditions []condition
}

// condition states that the server at an address is up, or that it is down.
type condition struct {
	addr    netip.Addr
	verdict verdict
}

// reason describes the conditions of the change for the log.
func (c change) reason() string {
	var parts []string
	for _, cond := range c.conditions {
		parts = append(parts, cond.addr.String()+" is "+string(cond.verdict))
	}
	return strings.Join(parts, ", ")
}

// isDue reports whether c is still the next change, with the same conditions.
func (c change) isDue(s *service, agreed verdicts, current recordContents) bool {
	next, due := plan(s, agreed, current)
	return due && next.action == c.action && next.addr == c.addr &&
		slices.Equal(next.conditions, c.conditions)
}

// plan returns the next change to the record, if one is due. Removals come first, so that they do
// not depend on an addition that may fail.
func plan(s *service, agreed verdicts, current recordContents) (c change, due bool) {
	if removal, ok := planRemoval(s, agreed, current); ok {
		return removal, true
	}
	return planAddition(s, agreed, current)
}

// planRemoval removes an address only while another address in the record is up. The record
// therefore never becomes empty, and it does not shrink when all servers fail together.
func planRemoval(s *service, agreed verdicts, current recordContents) (c change, due bool) {
	healthy, found := firstPublished(s, agreed, current, up)
	if !found {
		return change{}, false
	}
	if addr, found := firstPublished(s, agreed, current, down); found {
		return change{remove, addr, []condition{{addr, down}, {healthy, up}}}, true
	}
	// Primaries are listed first, so healthy is a primary if any primary in the record is up.
	if i := slices.IndexFunc(s.Standby, current.has); i >= 0 && slices.Contains(s.Addresses, healthy) {
		return change{remove, s.Standby[i], []condition{{healthy, up}}}, true
	}
	return change{}, false
}

// planAddition adds an address that is up. It adds a standby only if every primary is down. A
// primary without a verdict may be up, for example just after the sites have started.
func planAddition(s *service, agreed verdicts, current recordContents) (c change, due bool) {
	missing := func(addr netip.Addr) bool { return agreed[addr] == up && !current.has(addr) }
	if i := slices.IndexFunc(s.Addresses, missing); i >= 0 {
		return change{add, s.Addresses[i], []condition{{s.Addresses[i], up}}}, true
	}
	i := slices.IndexFunc(s.Standby, missing)
	if i < 0 {
		return change{}, false
	}
	conditions := []condition{{s.Standby[i], up}}
	for _, primary := range s.Addresses {
		if agreed[primary] != down {
			return change{}, false
		}
		conditions = append(conditions, condition{primary, down})
	}
	return change{add, s.Standby[i], conditions}, true
}

// firstPublished returns the first address of s that is in the record and has the verdict v.
func firstPublished(s *service, agreed verdicts, current recordContents, v verdict) (netip.Addr, bool) {
	for _, addr := range s.all() {
		if agreed[addr] == v && current.has(addr) {
			return addr, true
		}
	}
	return netip.Addr{}, false
}
