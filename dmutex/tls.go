package dmutex

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
)

// TLS holds a node's certificate, its private key, and the certificate authorities (CAs) that it
// trusts. It is safe for concurrent use, and its contents can be replaced while a node uses it.
//
// A certificate identifies its node by one URI among its subject alternative names. Host names in
// the certificate are ignored. The URI has one of these forms:
//
//	dmutex://CLUSTER/member/NAME   a member; needs server and client authentication
//	dmutex://CLUSTER/client/NAME   a client; needs client authentication
//	dmutex://CLUSTER/client        a client that may use any name except those of members
//
// Clients that share the last kind of certificate can impersonate each other, and so end each
// other's leases.
type TLS struct {
	creds *mtls.Credentials
}

// NewTLS parses PEM-encoded credentials. The ca argument holds one or more CA certificates. The
// cert argument holds the node's certificate, followed by any intermediate certificates. NewTLS
// fails if the certificate is not valid now, or if none of the CAs has signed it.
func NewTLS(ca, cert, key []byte) (*TLS, error) {
	creds, err := mtls.New(ca, cert, key)
	if err != nil {
		return nil, inField("TLS", err)
	}
	return &TLS{creds}, nil
}

// LoadCredentials reads the directory that "dmutex keygen" creates for a node. The directory holds
// the files ca.crt, tls.crt and tls.key, with the contents that [NewTLS] describes. A private key
// that every user of the machine can read is rejected.
//
// LoadCredentials sets TLS, and copies Name, Cluster and Client from the certificate. It fails if
// one of those fields already has a conflicting value; the default cluster name does not conflict.
// A certificate without a name leaves Name unchanged. After an error, c is unchanged.
func (c *Config) LoadCredentials(dir string) error {
	if err := checkFiles(dir, mtls.CAFile, mtls.CertFile, mtls.KeyFile); err != nil {
		return inField("TLS", err)
	}
	creds, err := mtls.Load(dir)
	if err != nil {
		return inField("TLS", err)
	}
	id := creds.Identity()
	next := *c
	next.TLS = &TLS{creds}
	next.Name = cmp.Or(c.Name, id.Name)
	next.Client = c.Client || id.Role == mtls.RoleClient
	if c.Cluster == "" || c.Cluster == DefaultConfig().Cluster {
		next.Cluster = id.Cluster
	}
	if err := next.validateTLS(); err != nil {
		return err
	}
	*c = next
	return nil
}

// checkFiles returns one error that names all missing files.
func checkFiles(dir string, names ...string) error {
	missing := slices.DeleteFunc(names, func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return !errors.Is(err, fs.ErrNotExist)
	})
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("the directory %s has no %s: dmutex keygen creates a directory for each node; "+
		"use that directory, or copy its files here", dir, commas(missing))
}

// Reload reads the files of [Config.LoadCredentials] again. New connections use the new credentials
// at once. Existing connections are closed if the new CAs do not cover the other end's certificate.
// The node's identity must not change. After an error, the old credentials stay in use.
func (t *TLS) Reload() error { return inField("TLS", t.creds.Reload()) }

// Replace is like [TLS.Reload], but takes the arguments of [NewTLS].
func (t *TLS) Replace(ca, cert, key []byte) error {
	return inField("TLS", t.creds.Replace(ca, cert, key))
}

// Expires returns the earliest expiry time in the node's certificate chain. Other nodes refuse this
// node from then on, so issue a new certificate and call Reload before that time.
func (t *TLS) Expires() time.Time { return t.creds.Expires() }

// credentials returns the credentials for the transport, or nil for plain connections.
func (c *Config) credentials() *mtls.Credentials {
	if c.TLS == nil {
		return nil
	}
	return c.TLS.creds
}

// certificateExpiry returns when the node's certificate expires, or the zero time without TLS.
func (c *Config) certificateExpiry() time.Time {
	if c.TLS == nil {
		return time.Time{}
	}
	return c.TLS.Expires()
}

// validateTLS checks that the certificate was issued for this node.
func (c *Config) validateTLS() error {
	if c.TLS == nil {
		return nil
	}
	if c.TLS.creds == nil {
		return inField("TLS",
			errors.New("the credentials are empty: load them from a directory, or parse them from PEM"))
	}
	got := c.TLS.creds.Identity()
	want := mtls.Identity{Cluster: c.Cluster, Role: mtls.RoleMember, Name: c.Name}
	if c.Client {
		want.Role = mtls.RoleClient
	}
	if got == want || got == (mtls.Identity{Cluster: want.Cluster, Role: want.Role}) {
		return nil
	}
	return inField("TLS", fmt.Errorf("the certificate is for %s, but this node is %s: "+
		"install this node's own certificate, or use the name, cluster and role from the certificate", got, want))
}
