package dmutex_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// issue creates a CA and a certificate for a member. A real cluster gets its certificates from
// your own CA, or uses a secret instead.
func issue(uri *url.URL) (ca, cert, key []byte) {
	caKey, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	authority := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	caDER, _ := x509.CreateCertificate(rand.Reader, authority, authority, &caKey.PublicKey, caKey)
	ownKey, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	own := &x509.Certificate{
		SerialNumber: big.NewInt(2), NotBefore: authority.NotBefore, NotAfter: authority.NotAfter,
		URIs: []*url.URL{uri}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, _ := x509.CreateCertificate(rand.Reader, own, authority, &ownKey.PublicKey, caKey)
	keyDER, _ := x509.MarshalPKCS8PrivateKey(ownKey)
	encode := func(kind string, b []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: b}) }
	return encode("CERTIFICATE", caDER), encode("CERTIFICATE", der), encode("PRIVATE KEY", keyDER)
}

func ExampleSecret() {
	secret := rand.Text() + rand.Text()   // A real program reads the one secret of its cluster.
	state, _ := os.MkdirTemp("", "state") // A real program uses a directory that survives a reboot.
	defer os.RemoveAll(state)
	n, err := dmutex.Start(dmutex.Config{
		Peers:       []dmutex.Peer{{Name: "a", Addr: "127.0.0.1:0"}}, // A real cluster lists all members here.
		StateDir:    state,
		Credentials: dmutex.Secret(secret),
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer n.Close(context.Background())

	// To replace the secret, first give all nodes both the old and the new one.
	err = n.SetCredentials(dmutex.Secret(secret + "\n" + rand.Text() + rand.Text()))
	fmt.Println(n.Name(), len(n.Status().Secrets), err)
	// Output: a 2 <nil>
}

func ExampleKeyDir() {
	dir, err := os.MkdirTemp("", "keys")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer os.RemoveAll(dir)
	ca, cert, key := issue(&url.URL{Scheme: "dmutex", Host: "prod", Path: "/member/a"})
	for name, text := range map[string][]byte{"ca.crt": ca, "tls.crt": cert, "tls.key": key} {
		_ = os.WriteFile(filepath.Join(dir, name), text, 0o600)
	}

	state, _ := os.MkdirTemp("", "state") // A real program uses a directory that survives a reboot.
	defer os.RemoveAll(state)
	n, err := dmutex.Start(dmutex.Config{
		Peers:       []dmutex.Peer{{Name: "a", Addr: "127.0.0.1:0"}}, // A real cluster lists all members here.
		StateDir:    state,
		Credentials: dmutex.KeyDir(dir),
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer n.Close(context.Background())

	err = n.SetCredentials(dmutex.KeyDir(dir)) // Read the files again after each renewal.
	fmt.Println(n.Name(), err)
	// Output: a <nil>
}

func ExampleCertificates() {
	ca, cert, key := issue(&url.URL{Scheme: "spiffe", Host: "example.org", Path: "/locks/member/a"})
	pair, _ := tls.X509KeyPair(cert, key)
	fleet := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{pair}} // Or set GetCertificate.
	fleet.RootCAs.AppendCertsFromPEM(ca)

	// The CA also certifies other services, which identify must refuse.
	identify := func(cert *x509.Certificate) (dmutex.Identity, error) {
		if len(cert.URIs) != 1 {
			return dmutex.Identity{}, errors.New("it has no SPIFFE ID")
		}
		id := cert.URIs[0].String()
		if name, ok := strings.CutPrefix(id, "spiffe://example.org/locks/member/"); ok && name != "" {
			return dmutex.Identity{Name: name, Member: true}, nil
		}
		if id == "spiffe://example.org/locks/client" {
			return dmutex.Identity{}, nil // A client of any name.
		}
		return dmutex.Identity{}, errors.New("it belongs to another service")
	}
	state, _ := os.MkdirTemp("", "state") // A real program uses a directory that survives a reboot.
	defer os.RemoveAll(state)
	n, err := dmutex.Start(dmutex.Config{
		Peers:       []dmutex.Peer{{Name: "a", Addr: "127.0.0.1:0"}}, // A real cluster lists all members here.
		StateDir:    state,
		Credentials: dmutex.Certificates(fleet, identify),
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer n.Close(context.Background())
	fmt.Println(n.Name())
	// Output: a
}
