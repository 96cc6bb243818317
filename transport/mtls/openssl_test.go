package mtls_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/transport/mtls"
)

// opensslScript creates a root CA, an intermediate CA, and a directory for each kind of key. As
// with cert-manager, the subjects of the nodes are empty, tls.crt ends with the intermediate CA,
// and ca.crt has only the root. The extensions are those that docs/operating/KEYS.md lists.
const opensslScript = `
new="openssl req -x509 -config /dev/null -days 1"
ca="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -addext basicConstraints=critical,CA:TRUE -addext keyUsage=keyCertSign"
$new $ca -subj /CN=root -keyout root.key -out root.crt
$new $ca -subj /CN=intermediate -keyout issuer.key -out issuer.crt -CA root.crt -CAkey root.key
mkdir rsa-pkcs1 rsa-pkcs8 ecdsa-sec1 ecdsa-pkcs8 ed25519 no-server-auth no-uri
openssl genrsa -traditional -out rsa-pkcs1/tls.key 2048
openssl pkey -in rsa-pkcs1/tls.key -out rsa-pkcs8/tls.key
openssl ecparam -genkey -name prime256v1 -out ecdsa-sec1/tls.key
openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-384 -out ecdsa-pkcs8/tls.key
for node in ed25519 no-server-auth no-uri; do openssl genpkey -algorithm ed25519 -out $node/tls.key; done
for node in rsa-* ecdsa-* ed25519 no-*; do
	names=DNS:h.example.net,URI:dmutex://c/member/$node usages=serverAuth,clientAuth subject=/
	case $node in
	no-server-auth) usages=clientAuth ;;
	no-uri) names=DNS:h.example.net subject=/CN='dmutex:\/\/c\/member\/no-uri' ;;
	esac
	$new -key $node/tls.key -subj $subject -CA issuer.crt -CAkey issuer.key -addext subjectAltName=critical,$names \
		-addext keyUsage=digitalSignature -addext extendedKeyUsage=$usages | cat - issuer.crt >$node/tls.crt
	cp root.crt $node/ca.crt
done
chmod 600 */tls.key
`

func TestCertificatesOfAnotherCA(t *testing.T) {
	if version, _ := exec.Command("openssl", "version").Output(); !strings.HasPrefix(string(version), "OpenSSL 3") {
		t.Skip("this test needs OpenSSL 3")
	}
	script := exec.Command("sh", "-ec", opensslScript)
	script.Dir = t.TempDir()
	if out, err := script.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for name, want := range map[string]mtls.Reason{"no-server-auth": mtls.ReasonWrongRole, "no-uri": mtls.ReasonWrongName} {
		if _, err := mtls.Load(filepath.Join(script.Dir, name)); reason(err) != want {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
	for name, header := range map[string]string{
		"rsa-pkcs1": "BEGIN RSA PRIVATE", "rsa-pkcs8": "BEGIN PRIVATE", "ecdsa-sec1": "BEGIN EC PRIVATE", "ecdsa-pkcs8": "BEGIN PRIVATE",
		"ed25519": "BEGIN PRIVATE",
	} {
		if key, _ := os.ReadFile(filepath.Join(script.Dir, name, mtls.KeyFile)); !strings.Contains(string(key), header) {
			t.Errorf("%s: the key lacks %q", name, header)
		}
		creds, err := mtls.Load(filepath.Join(script.Dir, name))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		dialed, accepted := pipe(t)
		done := server(creds, accepted)
		if _, err := creds.Client(t.Context(), dialed, member(name)); err != nil {
			t.Errorf("%s as the client: %v", name, err)
		}
		if err := <-done; err != nil {
			t.Errorf("%s as the server: %v", name, err)
		}
	}
}
