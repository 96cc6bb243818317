package dmutex

import (
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
)

// testCA is a certificate authority that exists only for one test.
type testCA struct {
	*mtls.CA
	t   testing.TB
	PEM []byte
}

// certPair is a node's certificate and private key, both PEM-encoded.
type certPair struct{ Cert, Key []byte }

func newTestCA(t testing.TB) *testCA {
	t.Helper()
	key, _, err := mtls.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	ca, err := mtls.NewCA("test", key, time.Now().Add(-24*time.Hour), time.Now().Add(24*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	return &testCA{CA: ca, t: t, PEM: mtls.EncodeCert(ca.Cert)}
}

func (ca *testCA) Member(cluster, name string, changes ...func(*x509.Certificate)) certPair {
	return ca.issue(mtls.Identity{Cluster: cluster, Role: mtls.RoleMember, Name: name}, changes)
}

func (ca *testCA) Client(cluster, name string, changes ...func(*x509.Certificate)) certPair {
	return ca.issue(mtls.Identity{Cluster: cluster, Role: mtls.RoleClient, Name: name}, changes)
}

func (ca *testCA) Credentials(p certPair) *mtls.Credentials {
	creds, err := mtls.New(ca.PEM, p.Cert, p.Key)
	if err != nil {
		ca.t.Fatal(err)
	}
	return creds
}

// issue issues a certificate that is valid from an hour ago until an hour from now.
func (ca *testCA) issue(id mtls.Identity, changes []func(*x509.Certificate)) certPair {
	template, err := mtls.Template(id, time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
	if err != nil {
		ca.t.Fatal(err)
	}
	for _, change := range changes {
		change(template)
	}
	key, keyPEM, err := mtls.NewKey()
	if err != nil {
		ca.t.Fatal(err)
	}
	cert, err := ca.Sign(template, key.Public())
	if err != nil {
		ca.t.Fatal(err)
	}
	return certPair{Cert: mtls.EncodeCert(cert), Key: keyPEM}
}

func certExpired(c *x509.Certificate)     { c.NotAfter = time.Now().Add(-time.Minute) }
func certNotYetValid(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Minute) }

// insecureTLS returns the TLS configuration of a hostile peer. It presents p, unless p is empty,
// and verifies nothing.
func insecureTLS(t testing.TB, p certPair, protocols ...string) *tls.Config {
	t.Helper()
	c := &tls.Config{InsecureSkipVerify: true, NextProtos: protocols, ClientAuth: tls.RequestClientCert}
	if len(p.Cert) > 0 {
		pair, err := tls.X509KeyPair(p.Cert, p.Key)
		if err != nil {
			t.Fatal(err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c
}
