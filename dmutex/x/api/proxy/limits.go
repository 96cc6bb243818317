package proxy

import (
	"fmt"
	"time"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/value"
	"github.com/treequorum/dmutex/transport"
)

// Limits on names, labels, values and semaphores.
const (
	MaxNameBytes  = transport.MaxLockName // The limit for the name of a lock.
	MaxLabelBytes = transport.MaxLabel    // The limit for a label, a host, and the name of an operator.
	MaxValueBytes = value.MaxData         // The limit for the data of a value.
	MaxLimit      = node.MaxSlots         // The limit for the slots of a semaphore.
)

// The defaults of a configuration.
const (
	DefaultCluster  = "dmutex"
	DefaultLeaseTTL = 15 * time.Second
	DefaultDrift    = 0.1
)

// The limits of a configuration.
const (
	MinLeaseTTL = 200 * time.Millisecond
	MaxLeaseTTL = 5 * time.Minute
	MaxMembers  = transport.MaxMembers
	maxDrift    = 0.2
)

// CheckLeaseTTL returns an error if the members cannot have this lease TTL.
func CheckLeaseTTL(ttl time.Duration) error {
	if ttl < MinLeaseTTL || ttl > MaxLeaseTTL {
		return fmt.Errorf("lease TTL %v is out of range: choose %v to %v", ttl, MinLeaseTTL, MaxLeaseTTL)
	}
	return nil
}

// CheckDrift returns an error if a node cannot have this bound on the clock drift.
func CheckDrift(drift float64) error {
	if drift > 0 && drift <= maxDrift { // NaN fails both comparisons.
		return nil
	}
	return fmt.Errorf("clock drift %v is out of range: choose a value above 0 and at most %v; %v is the default",
		drift, maxDrift, DefaultDrift)
}

// CheckName applies the rules for names and labels to a text that has not reached a node yet. The
// text must have between least and most bytes. It must be valid UTF-8 without control characters
// or invisible characters. The error begins with what, and explains how to correct the text.
func CheckName(what, text string, least, most int) error {
	if problem := transport.CheckText(text, least, most); problem != "" {
		return fmt.Errorf("%s %s", what, problem)
	}
	return nil
}
