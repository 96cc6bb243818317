package cli

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"maps"
	"os"
	"path/filepath"

	"github.com/treequorum/dmutex/cmd/internal/agent"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

// outerLocks is the environment variable that describes the leases under which a command runs. It
// is a JSON object with one enclosingLease for each lock name.
const outerLocks = agent.EnvPrefix + "LOCKS"

// maxCABytes limits the copies of the CA that one "dmutex lock" adds to the variable, because Linux
// limits a variable to 128 KiB.
const maxCABytes = 32 << 10

// enclosingLease is a lease of an enclosing "dmutex lock". It may have ended, because background
// processes keep the variable.
type enclosingLease struct {
	client.Delegation

	ID        string `json:"id"`
	Exclusive bool   `json:"exclusive"`
	// CAFile is the absolute path of --api-ca-file, or empty for the CAs of the system.
	CAFile string `json:"ca_file,omitempty"`
	// CA has the certificates of CAFile, for a command that may not read that file. It is empty if
	// they are too large.
	CA string `json:"ca,omitempty"`
}

// enclosingLeases returns the leases of the enclosing "dmutex lock" commands, by the names of their
// locks. The error does not quote the variable, which contains secrets.
func enclosingLeases() (leases map[string]enclosingLease, _ error) {
	if text := os.Getenv(outerLocks); text != "" && json.Unmarshal([]byte(text), &leases) != nil {
		return nil, usageErrorf(`%s is not what "dmutex lock" has set: pass it on unchanged, or unset it`, outerLocks)
	}
	return leases, nil
}

// describeLeases returns the text of the variable for a command that runs under these leases. Each
// replaces an enclosing lease of the same name.
func describeLeases(leases *leaseSet) string {
	opts := leases.run.opts
	all := make(map[string]enclosingLease)
	maps.Copy(all, opts.enclosing)
	described := enclosingLease{Exclusive: !opts.shared && opts.limit == 0}
	if opts.agent.caFile != "" {
		described.CAFile, _ = filepath.Abs(opts.agent.caFile) // It fails only without a working directory.
	}
	if ca := certificatesIn(opts.agent.ca); len(ca)*len(leases.each) <= maxCABytes {
		described.CA = ca
	}
	for _, l := range leases.each {
		described.Delegation = l.Delegate()
		described.ID = l.ID()
		all[l.Name()] = described
	}
	text, _ := json.Marshal(all) // Plain fields cannot fail to encode.
	return string(text)
}

// certificatesIn returns only the certificates of a PEM file, which might also contain a key.
func certificatesIn(text []byte) string {
	var certificates []byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			certificates = append(certificates, pem.EncodeToMemory(block)...)
		}
	}
	return string(certificates)
}

// use reads the value under the lease, or changes it if write is not nil.
func (l *enclosingLease) use(ctx context.Context, host agent.Host, write *client.Write) (status.Value, error) {
	access := apiAccess{caFile: l.CAFile, ca: []byte(l.CA)}
	if err := access.loadCA(); err != nil {
		return status.Value{}, usageErrorf("%w", err)
	}
	cfg := client.Config{TLS: access.tls, CAFile: l.CAFile, Dial: agent.OrLocal(host).Dial}
	if write == nil {
		return l.Value(ctx, cfg)
	}
	return l.SetValue(ctx, cfg, *write)
}
