// Package testca issues certificates for tests, as a user's own CA would. Its functions fail the
// test instead of returning errors.
package testca

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"os"
	"path/filepath"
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

// New creates a CA that is valid from a year ago until ten years from now.
func New(t testing.TB, options ...Option) *CA {
	t.Helper()
	key, _, err := mtls.NewKey()
	must(t, err)
	return (&CA{t: t, ca: &mtls.CA{Key: key}}).Reissue(options...)
}

// Reissue returns a CA with the same key and a new certificate.
func (ca *CA) Reissue(options ...Option) *CA {
	ca.t.Helper()
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "test CA"},
		NotBefore:             time.Now().AddDate(-1, 0, 0),
		NotAfter:              time.Now().AddDate(10, 0, 0),
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
	}
	for _, option := range options {
		option(template)
	}
	key := ca.ca.Key
	cert, err := (&mtls.CA{Cert: template, Key: key}).Sign(template, key.Public())
	must(ca.t, err)
	return &CA{PEM: mtls.EncodeCert(cert), t: ca.t, ca: &mtls.CA{Cert: cert, Key: key}}
}

// Issue issues a certificate that is valid from an hour ago until a year from now.
func (ca *CA) Issue(id mtls.Identity, options ...Option) Pair {
	ca.t.Helper()
	template, err := mtls.Template(id, time.Now().Add(-time.Hour), time.Now().AddDate(1, 0, 0))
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

// Server issues the certificate of an HTTP server for a host name or an IP address.
func (ca *CA) Server(host string, options ...Option) Pair {
	ca.t.Helper()
	forHost := func(c *x509.Certificate) {
		c.URIs = nil
		if ip := net.ParseIP(host); ip != nil {
			c.IPAddresses = []net.IP{ip}
		} else {
			c.DNSNames = []string{host}
		}
	}
	return ca.Member("test", "server", append([]Option{forHost}, options...)...)
}

// Write writes p and the CA's certificate to a directory, which it creates if necessary. It returns
// the directory.
func (ca *CA) Write(dir string, p Pair) string {
	ca.t.Helper()
	must(ca.t, os.MkdirAll(dir, 0o700))
	for name, text := range map[string][]byte{mtls.CAFile: ca.PEM, mtls.CertFile: p.Cert, mtls.KeyFile: p.Key} {
		must(ca.t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	return dir
}

// Pool returns a pool that trusts only this CA.
func (ca *CA) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(ca.ca.Cert)
	return pool
}

// KeyPair parses p.
func (ca *CA) KeyPair(p Pair) *tls.Certificate {
	ca.t.Helper()
	pair, err := tls.X509KeyPair(p.Cert, p.Key)
	must(ca.t, err)
	return &pair
}

// Credentials returns credentials that present p and trust this CA.
func (ca *CA) Credentials(p Pair) *mtls.Credentials {
	ca.t.Helper()
	return Credentials(ca.t, ca.PEM, p)
}

// Credentials returns credentials that present p and trust the PEM-encoded CAs.
func Credentials(t testing.TB, trusted []byte, p Pair) *mtls.Credentials {
	t.Helper()
	c, err := mtls.New(trusted, p.Cert, p.Key)
	must(t, err)
	return c
}

// ValidFor returns an option for a certificate that expires after d.
func ValidFor(d time.Duration) Option {
	return func(c *x509.Certificate) { c.NotAfter = time.Now().Add(d) }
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
