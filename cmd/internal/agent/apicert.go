package agent

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/transport/mtls"
)

const (
	// CAFileFlag is the flag with which a caller names the CA of the API's certificate.
	CAFileFlag = "api-ca-file"

	certFileFlag = "api-cert-file"
	keyFileFlag  = "api-key-file"
)

// apiCertificate is the certificate with which the API serves TLS. It can be replaced while
// connections use it.
type apiCertificate struct {
	certFile, keyFile string
	stamp             string // the fingerprint of the files just before they were first read
	current           atomic.Pointer[tls.Certificate]
}

// loadAPICertificate reads the certificate of the API, if the settings name one.
func (c *config) loadAPICertificate() error {
	switch {
	case c.apiCertFile == "" && c.apiKeyFile == "":
		return nil
	case c.apiCertFile == "" || c.apiKeyFile == "":
		return errors.New("TLS for the API needs both --" + certFileFlag + " and --" + keyFileFlag)
	}
	cert := &apiCertificate{certFile: c.apiCertFile, keyFile: c.apiKeyFile}
	cert.stamp = fingerprint(cert.files())
	if err := cert.Reload(); err != nil {
		return err
	}
	c.apiCert = cert
	return nil
}

func (c *apiCertificate) files() []string { return []string{c.certFile, c.keyFile} }

// Reload reads the files again. After an error, the previous certificate remains.
func (c *apiCertificate) Reload() error {
	certText, certErr := mtls.ReadFile(c.certFile)
	keyText, keyErr := mtls.ReadPrivateFile(c.keyFile)
	if err := cmp.Or(certErr, keyErr); err != nil {
		return fmt.Errorf("cannot read the certificate of the API: %w", err)
	}
	pair, err := tls.X509KeyPair(certText, keyText)
	switch {
	case err != nil:
		return fmt.Errorf("%s and %s must be a certificate and its key, in PEM: %w", c.certFile, c.keyFile, err)
	case len(pair.Leaf.DNSNames)+len(pair.Leaf.IPAddresses) == 0:
		return fmt.Errorf("%s lists no DNS name or IP address, so no caller could verify it: "+
			"use a certificate that has the host of the API as a subject alternative name", c.certFile)
	case c.current.Load() != nil && !isValidNow(pair.Leaf):
		return fmt.Errorf("%s is valid only from %s to %s: install a current certificate, or correct the clock",
			c.certFile, pair.Leaf.NotBefore.Format(time.RFC3339), pair.Leaf.NotAfter.Format(time.RFC3339))
	}
	c.current.Store(&pair)
	return nil
}

// isValidNow reports whether callers would accept the dates of a certificate. It allows for an
// issuer whose clock is a minute fast.
func isValidNow(cert *x509.Certificate) bool {
	return time.Until(cert.NotBefore) < time.Minute && time.Until(cert.NotAfter) > 0
}

// Expires returns the time at which the certificate expires.
func (c *apiCertificate) Expires() time.Time { return c.current.Load().Leaf.NotAfter }

// getter returns the value for [server.Config.Certificate]. The receiver may be nil.
func (c *apiCertificate) getter() func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	if c == nil {
		return nil
	}
	return func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.current.Load(), nil }
}

// selfTLS returns the configuration with which --check connects to this node's running agent. The
// settings name no CA, so the agent must present the configured public key instead. An agent at a
// loopback address may present any key. The receiver may be nil.
func (c *apiCertificate) selfTLS(loopback bool) *tls.Config {
	if c == nil {
		return nil
	}
	return &tls.Config{
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection replaces the verification.
		VerifyConnection: func(state tls.ConnectionState) error {
			if loopback || c.hasKeyOf(state.PeerCertificates[0]) {
				return nil
			}
			return errors.New("the agent has another key")
		},
	}
}

// hasKeyOf reports whether the current certificate has the same public key as another one.
func (c *apiCertificate) hasKeyOf(other *x509.Certificate) bool {
	return bytes.Equal(c.current.Load().Leaf.RawSubjectPublicKeyInfo, other.RawSubjectPublicKeyInfo)
}

// expiry describes a certificate that expires soon or has expired. It returns an empty string for
// any other certificate, and for nil.
func (c *apiCertificate) expiry() string {
	switch {
	case c == nil || time.Until(c.Expires()) > explain.ExpiryWarning:
		return ""
	case time.Now().After(c.Expires()):
		return "has expired"
	}
	return "expires on " + c.Expires().UTC().Format(time.DateOnly)
}
