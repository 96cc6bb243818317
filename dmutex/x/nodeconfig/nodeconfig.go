// Package nodeconfig has the defaults and the limits of a dmutex.Config, and shows what
// dmutex.Start would derive from one. The agent needs both to explain its settings before it starts
// a node.
//
// This package is not covered by the compatibility promise of package dmutex.
package nodeconfig

import (
	"context"
	"fmt"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/transport/mtls"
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
	MaxMembers  = 127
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

// Preview describes the node that dmutex.Start would run.
type Preview struct {
	Name    string
	Cluster string
	Client  bool

	// Certified is the identity in the certificate of dmutex.KeyDir, and Expires is the end of that
	// certificate's chain. Both are zero for other credentials.
	Certified mtls.Identity
	Expires   time.Time

	// ListenAddr returns the host:port on which the node would listen, or an empty string. It may
	// have to resolve host names, and blocks for 2 seconds at most.
	ListenAddr func(ctx context.Context) string
	// Check is the part of dmutex.Config.Check that examines the host names and the state directory.
	Check func(ctx context.Context) (warnings []string, err error)
}

// Previewer is implemented by package dmutex. The argument of Preview is a *dmutex.Config.
type Previewer interface {
	Preview(cfg any) (Preview, error)
}

// Of returns the preview of cfg, which is a *dmutex.Config. The first argument points to its
// Credentials, which must not be zero. Of may read the state directory, and changes nothing.
//
// The error is a dmutex.FieldError that explains why the name or the role cannot be derived. The
// preview then has the values of cfg and the defaults. Of does not validate the other fields.
func Of(credentials hidden.Owner[Previewer], cfg any) (Preview, error) {
	return (*hidden.Of(credentials)).Preview(cfg)
}
