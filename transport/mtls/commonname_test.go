package mtls_test

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net/url"
	"testing"
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
)

// issue returns a certificate with the common name, and its key as PEM. Without a parent, the
// certificate signs itself.
func issue(t *testing.T, parent *mtls.CA, name string, isCA bool, uris ...*url.URL) (*mtls.CA, []byte) {
	t.Helper()
	key, keyPEM, err := mtls.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, URIs: uris, NotAfter: time.Now().Add(time.Hour), IsCA: isCA, BasicConstraintsValid: true,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if parent == nil {
		parent = &mtls.CA{Cert: template, Key: key}
	}
	cert, err := parent.Sign(template, key.Public())
	if err != nil {
		t.Fatal(err)
	}
	return &mtls.CA{Cert: cert, Key: key}, keyPEM
}

func TestCommonNameIsAnIdentityOnlyUnderADedicatedCA(t *testing.T) {
	const a, b = "dmutex://c/member/a", "dmutex://c/member/b"
	for _, c := range []struct{ what, root, intermediate, name, uri, want string }{
		{what: "a dedicated CA", root: "dmutex://c", name: a, want: a},
		{what: "any client", root: "dmutex://c", name: "dmutex://c/client", want: "dmutex://c/client"},
		{what: "a URI takes precedence", root: "dmutex://c", name: a, uri: b, want: b},
		{what: "a URI of another scheme", root: "dmutex://c", name: a, uri: "spiffe://c/a"},
		{what: "a shared CA", root: "Example CA", name: a},
		{what: "a CA that is named like the beginning of a URI", root: "dmutex:/", name: a},
		{what: "the CA of another cluster", root: "dmutex://d", name: a},
		{what: "a cluster with a longer name", root: "dmutex://c", name: "dmutex://c2/member/a"},
		{what: "an intermediate CA that calls itself dedicated", root: "Example CA", intermediate: "dmutex://c", name: a},
		{what: "an invalid identity", root: "dmutex://c", name: "dmutex://c/member/%zz"},
	} {
		root, _ := issue(t, nil, c.root, true)
		issuer, rest := root, []byte(nil)
		if c.intermediate != "" {
			issuer, _ = issue(t, root, c.intermediate, true)
			rest = mtls.EncodeCert(issuer.Cert)
		}
		var uris []*url.URL
		if u, err := url.Parse(c.uri); err == nil && c.uri != "" {
			uris = append(uris, u)
		}
		leaf, key := issue(t, issuer, c.name, false, uris...)
		creds, err := mtls.New(mtls.EncodeCert(root.Cert), append(mtls.EncodeCert(leaf.Cert), rest...), key)
		switch {
		case err == nil && creds.Identity().String() != c.want:
			t.Errorf("%s: got the identity %s, want %q", c.what, creds.Identity(), c.want)
		case err != nil && (c.want != "" || reason(err) != mtls.ReasonWrongName):
			t.Errorf("%s: %v", c.what, err)
		}
	}
}
