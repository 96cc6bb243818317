package keygen

import (
	"cmp"
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/treequorum/dmutex/transport/mtls"
)

// authority is the CA of a directory of credentials.
type authority struct{ mtls.CA }

// cluster returns the name of the cluster that the CA was created for.
func (a *authority) cluster() string {
	if len(a.Cert.Subject.Organization) == 0 {
		return ""
	}
	return a.Cert.Subject.Organization[0]
}

// openAuthority loads the CA in dir, or creates one if there is none.
func openAuthority(dir, cluster string, now time.Time) (*authority, Certificate, error) {
	keyPath := filepath.Join(dir, caKeyFile)
	certPath := filepath.Join(dir, mtls.CAFile)
	info := Certificate{Path: keyPath, Action: Existing}
	certs, key, err := readPair(certPath, keyPath, "because it signs the certificates")
	switch {
	case err != nil:
		return nil, info, err
	case certs == nil:
		info.Action = Renewed
		if key == nil {
			info.Action = Created
		}
		ca, err := newAuthority(certPath, keyPath, key, cluster, now)
		if err == nil {
			info.Expiry = ca.Cert.NotAfter
		}
		return ca, info, err
	}
	for _, cert := range certs { // The file has two certificates while the CA is being replaced.
		if !samePublicKey(cert.PublicKey, key) {
			continue
		}
		ca := &authority{mtls.CA{Cert: cert, Key: key}}
		info.Expiry = cert.NotAfter
		return ca, info, ca.check(certPath, cluster, now)
	}
	return nil, info, fmt.Errorf("no certificate in %s belongs to %s", certPath, keyPath)
}

// check returns an error if the CA cannot sign certificates for the cluster at this time.
func (a *authority) check(path, cluster string, now time.Time) error {
	switch {
	case !a.Cert.IsCA || a.cluster() == "":
		return fmt.Errorf("%s was not created by dmutex keygen: use another directory", path)
	case cluster != "" && cluster != a.cluster():
		return fmt.Errorf("%s is for the cluster %q, not %q: use another directory for another cluster", path, a.cluster(), cluster)
	case now.After(a.Cert.NotAfter):
		return fmt.Errorf("%s expired on %s: create a new CA in another directory", path, formatDate(a.Cert.NotAfter))
	}
	return nil
}

// newAuthority creates a CA and writes its files. It generates a key if key is nil.
func newAuthority(certPath, keyPath string, key crypto.Signer, cluster string, now time.Time) (*authority, error) {
	cluster = cmp.Or(cluster, defaultCluster())
	if key == nil {
		var err error
		if key, err = newKey(keyPath, modeSecret); err != nil {
			return nil, err
		}
	}
	ca, err := mtls.NewCA(cluster, key, now.Add(-backdate), now.Add(caLifetime))
	if err != nil {
		return nil, err
	}
	return &authority{*ca}, writeNew(certPath, mtls.EncodeCert(ca.Cert), modePublic)
}

// ensure creates the files that are missing from a node's directory.
func (a *authority) ensure(cfg Config, node Node) (Certificate, error) {
	dir := filepath.Join(cfg.Dir, node.dirName())
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return Certificate{}, fmt.Errorf("cannot create the directory of %v: %w", node, err)
	}
	keys, err := a.ensureCertificate(cfg, node, dir)
	if err == nil {
		err = syncCopy(filepath.Join(cfg.Dir, mtls.CAFile), filepath.Join(dir, mtls.CAFile), cfg.Renew)
	}
	return keys, err
}

// ensureCertificate creates a node's key and certificate if they are missing, and renews the
// certificate if cfg asks for that.
func (a *authority) ensureCertificate(cfg Config, node Node, dir string) (Certificate, error) {
	keyPath := filepath.Join(dir, mtls.KeyFile)
	certPath := filepath.Join(dir, mtls.CertFile)
	keys := Certificate{Node: node, Path: dir, Action: Renewed}
	certs, key, err := readPair(certPath, keyPath, "or remove the certificate to create a new pair")
	switch {
	case err != nil:
		return keys, err
	case key == nil:
		if key, err = newKey(keyPath, modeNode); err != nil {
			return keys, err
		}
		keys.Action = Created
	case certs != nil:
		if err := a.checkExisting(certs[0], key, node, dir); err != nil {
			return keys, err
		}
		if !cfg.Renew {
			keys.Action = Existing
			keys.Expiry = certs[0].NotAfter
			return keys, nil
		}
	}
	cert, err := a.issue(node, key, cfg.Now, cfg.Days)
	if err != nil {
		return keys, err
	}
	keys.Expiry = cert.NotAfter
	return keys, replace(certPath, mtls.EncodeCert(cert), modeNode)
}

// checkExisting checks that an existing certificate matches the node, its key and this CA.
func (a *authority) checkExisting(cert *x509.Certificate, key crypto.Signer, node Node, dir string) error {
	want := node.identity(a.cluster())
	switch {
	case len(cert.URIs) != 1 || cert.URIs[0].String() != want.String():
		return fmt.Errorf("%s has a certificate for %v, not for %v of the cluster %q: move the directory away, or use another name",
			dir, cert.URIs, node, a.cluster())
	case cert.CheckSignatureFrom(a.Cert) != nil:
		return fmt.Errorf("%s has a certificate from another CA: remove %s to get one from this CA", dir, mtls.CertFile)
	case !samePublicKey(cert.PublicKey, key):
		return fmt.Errorf("%s and %s in %s do not belong together: remove both to create a new pair", mtls.CertFile, mtls.KeyFile, dir)
	}
	return nil
}

// issue signs a certificate for a node. The certificate expires no later than the CA.
func (a *authority) issue(node Node, key crypto.Signer, now time.Time, days int) (*x509.Certificate, error) {
	template, err := mtls.Template(node.identity(a.cluster()), now.Add(-backdate), now.AddDate(0, 0, days))
	if err != nil {
		return nil, err
	}
	// With its host as an alternative name, the certificate of a member can also serve the API.
	if ip := net.ParseIP(node.Name); node.Member && ip != nil {
		template.IPAddresses = []net.IP{ip}
	} else if node.Member && isHostName(node.Name) {
		template.DNSNames = []string{node.Name}
	}
	if template.NotAfter.After(a.Cert.NotAfter) {
		template.NotAfter = a.Cert.NotAfter
	}
	return a.Sign(template, key.Public())
}

// isHostName reports whether a name consists of labels that DNS allows for a host.
func isHostName(name string) bool {
	return regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9-]*(\.[a-zA-Z0-9][a-zA-Z0-9-]*)*$`).MatchString(name)
}

// newKey generates a private key and writes it to a new file.
func newKey(path string, mode os.FileMode) (crypto.Signer, error) {
	key, text, err := mtls.NewKey()
	if err != nil {
		return nil, err
	}
	return key, writeNew(path, text, mode)
}

// readPair reads a certificate file and its key file. It returns nil for a file that is missing. A
// certificate without a key is an error, and remedy completes its message.
func readPair(certPath, keyPath, remedy string) ([]*x509.Certificate, crypto.Signer, error) {
	key, err := readKey(keyPath)
	if err != nil {
		return nil, nil, err
	}
	certs, err := readCerts(certPath)
	if certs != nil && key == nil {
		err = fmt.Errorf("%s exists, but %s is missing: restore it, %s", certPath, keyPath, remedy)
	}
	return certs, key, err
}

// readKey reads a private key. It returns nil if the file does not exist.
func readKey(path string) (crypto.Signer, error) {
	text, err := mtls.ReadSecret(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, fmt.Errorf("%s holds no key in PEM format: remove it if an earlier run was interrupted", path)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	key, ok := parsed.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("%s holds a key that cannot sign", path)
	}
	return key, nil
}

// readCerts reads one or more certificates. It returns nil if the file does not exist.
func readCerts(path string) ([]*x509.Certificate, error) {
	text, err := mtls.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	certs, err := mtls.DecodeCerts(text)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w; restore the file, or remove it if an earlier run was interrupted", path, err)
	case len(certs) == 0:
		return nil, fmt.Errorf("%s holds no certificate in PEM format: remove it if an earlier run was interrupted", path)
	}
	return certs, nil
}

func samePublicKey(public crypto.PublicKey, key crypto.Signer) bool {
	known, ok := public.(interface{ Equal(crypto.PublicKey) bool })
	return ok && known.Equal(key.Public())
}

func formatDate(t time.Time) string { return t.UTC().Format(time.DateOnly) }
