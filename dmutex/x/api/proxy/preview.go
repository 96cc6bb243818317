package proxy

import (
	"context"
	"time"

	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/transport/mtls"
)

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

// PreviewOf returns the preview of a *dmutex.Config, with which the agent explains its settings. It
// may read the state directory, and changes nothing.
//
// The error is a dmutex.FieldError that explains why the name or the role cannot be derived. The
// preview then has the values of cfg and the defaults. PreviewOf does not validate the other
// fields.
func PreviewOf[C hidden.Provider[P], P interface{ Preview(C) (Preview, error) }](cfg C) (Preview, error) {
	var previewer P
	return previewer.Preview(cfg)
}
