// Package testca issues certificates for tests. Its functions fail the test instead of returning
// errors.
package testca

import (
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
)

// CA is a certificate authority that exists only for one test.
type CA struct {
	PEM []byte // the CA's own certificate

	t  testing.TB
	ca *mtls.CA
}

// Pair is a node's certificate and private key, both PEM-encoded.
type Pair struct{ Cert, Key []byte }

// Option changes a certificate before it is signed.
type Option = func(*x509.Certificate)

// New creates a CA.
func New(t testing.TB) *CA {
	t.Helper()
	key, _, err := mtls.NewKey()
	must(t, err)
	ca, err := mtls.NewCA("test", key, time.Now().Add(-24*time.Hour), time.Now().Add(24*time.Hour))
	must(t, err)
	return &CA{PEM: mtls.EncodeCert(ca.Cert), t: t, ca: ca}
}

// Issue issues a certificate that is valid from an hour ago until an hour from now.
func (ca *CA) Issue(id mtls.Identity, options ...Option) Pair {
	ca.t.Helper()
	template, err := mtls.Template(id, time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
	must(ca.t, err)
	for _, option := range options {
		option(template)
	}
	key, keyPEM, err := mtls.NewKey()
	must(ca.t, err)
	cert, err := ca.ca.Sign(template, key.Public())
	must(ca.t, err)
	return Pair{Cert: mtls.EncodeCert(cert), Key: keyPEM}
}

// Member issues a member's certificate.
func (ca *CA) Member(cluster, name string, options ...Option) Pair {
	ca.t.Helper()
	return ca.Issue(mtls.Identity{Cluster: cluster, Role: mtls.RoleMember, Name: name}, options...)
}

// Client issues a client's certificate. An empty name allows any name.
func (ca *CA) Client(cluster, name string, options ...Option) Pair {
	ca.t.Helper()
	return ca.Issue(mtls.Identity{Cluster: cluster, Role: mtls.RoleClient, Name: name}, options...)
}

// Credentials returns credentials that present p and trust this CA.
func (ca *CA) Credentials(p Pair) *mtls.Credentials {
	ca.t.Helper()
	c, err := mtls.New(ca.PEM, p.Cert, p.Key)
	must(ca.t, err)
	return c
}

// Expired is an option for a certificate that expired a minute ago.
func Expired(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }

// NotYetValid is an option for a certificate that becomes valid in a minute.
func NotYetValid(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Minute) }

// InsecureConfig returns the TLS configuration of a hostile peer. It presents p, unless p is
// empty, and verifies nothing.
func InsecureConfig(t testing.TB, p Pair, protocols ...string) *tls.Config {
	t.Helper()
	c := &tls.Config{
		InsecureSkipVerify: true, //nolint:gosec // The configuration plays an attacker.
		NextProtos:         protocols,
		ClientAuth:         tls.RequestClientCert,
	}
	if len(p.Cert) > 0 {
		pair, err := tls.X509KeyPair(p.Cert, p.Key)
		must(t, err)
		c.Certificates = []tls.Certificate{pair}
	}
	return c
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
