package mtls

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net/url"
	"time"
)

// maxCommonName is the limit that X.509 sets for a common name.
const maxCommonName = 64

// CA is a certificate authority that signs the certificates of nodes.
type CA struct {
	Cert *x509.Certificate
	Key  crypto.Signer
}

// Template returns the unsigned certificate for a node. It fails if the identity is invalid.
func Template(id Identity, notBefore, notAfter time.Time) (*x509.Certificate, error) {
	uri, err := id.URI()
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{Organization: []string{id.Cluster}},
		URIs:                  []*url.URL{uri},
		NotBefore:             notBefore,
		NotAfter:              notAfter,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	// The common name is only for people who inspect the certificate. Nodes read the URI.
	if len(id.Name) <= maxCommonName {
		template.Subject.CommonName = id.Name
	}
	if id.Role == RoleMember {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	return template, nil
}

// Sign issues a certificate for a public key.
func (ca *CA) Sign(template *x509.Certificate, public crypto.PublicKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Cert, public, ca.Key)
	if err != nil {
		return nil, fmt.Errorf("cannot sign the certificate: %w", err)
	}
	return x509.ParseCertificate(der)
}

// NewKey generates a private key and returns it together with its PEM encoding.
func NewKey() (crypto.Signer, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("cannot generate a key: %w", err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, fmt.Errorf("cannot encode the key: %w", err)
	}
	return key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// EncodeCert returns the PEM encoding of a certificate.
func EncodeCert(cert *x509.Certificate) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})
}

// decodeCerts returns the certificates in a PEM text, which may have none. It fails if the text has
// a block that is damaged or is not a certificate.
func decodeCerts(text []byte) ([]*x509.Certificate, error) {
	var certs []*x509.Certificate
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			return nil, fmt.Errorf("found a %.40q block: the file must contain only certificates", block.Type)
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("certificate %d: %w", len(certs)+1, err)
		}
		certs = append(certs, cert)
	}
	// pem.Decode silently skips blocks that it cannot parse.
	if begun := bytes.Count(text, []byte("-----BEGIN ")); begun != len(certs) {
		return nil, fmt.Errorf(
			"%d certificates begin, but only %d can be read: the file is damaged or still being written",
			begun, len(certs))
	}
	return certs, nil
}
