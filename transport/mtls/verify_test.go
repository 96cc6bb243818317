package mtls

import (
	"crypto/x509"
	"testing"
	"time"
)

// A CA that may certify only web servers, or only clients, must not be able to certify a member.
func TestEachCAOfAMemberMustAllowBothUsages(t *testing.T) {
	const server, client = x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth
	notBefore, notAfter := validity()
	template, templateErr := Template(asMember("x"), notBefore, notAfter)
	key, _, keyErr := NewKey()
	check(t, templateErr, keyErr)
	for name, c := range map[string]struct {
		root, intermediate []x509.ExtKeyUsage
		want               bool
	}{
		"unrestricted":             {nil, nil, true},
		"both and any":             {[]x509.ExtKeyUsage{server, client}, []x509.ExtKeyUsage{x509.ExtKeyUsageAny}, true},
		"intermediate for servers": {nil, []x509.ExtKeyUsage{server}, false},
		"intermediate for clients": {nil, []x509.ExtKeyUsage{client}, false},
		"root for servers":         {[]x509.ExtKeyUsage{server}, nil, false},
		"root for clients":         {[]x509.ExtKeyUsage{client}, nil, false},
	} {
		root, intermediate := deriveCA(testSecret, c.root...), deriveCA(testSecret+"2", c.intermediate...)
		trusted, rootErr := root.Sign(root.Cert, root.Key.Public())
		between, betweenErr := root.Sign(intermediate.Cert, intermediate.Key.Public())
		leaf, leafErr := intermediate.Sign(template, key.Public())
		check(t, rootErr, betweenErr, leafErr)
		s := &state{roots: x509.NewCertPool()}
		s.roots.AddCert(trusted)
		if _, err := s.verify([]*x509.Certificate{leaf, between}, time.Now()); (err == nil) != c.want {
			t.Errorf("%s: got %v, want accepted to be %t", name, err, c.want)
		}
	}
}
