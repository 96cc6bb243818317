//go:build slow

package conformance

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

const unauthorized = `{"code":"unauthorized","message":"the API token is unknown"}`

// setup prepares the trial of a behavior. Its agent accepts the API tokens old, new and narrow, and its
// client begins with the first one. The token narrow permits only the names that begin with 1.
type setup struct {
	surroundings

	t      testing.TB
	driver []string
	dir    string
	tokens map[string]string
}

func newSetup(t testing.TB, driver []string) *setup {
	t.Helper()
	s := &setup{t: t, driver: driver, dir: t.TempDir(), tokens: map[string]string{}}
	var all string
	for token, flags := range map[string][]string{"old": nil, "new": nil, "narrow": {"--role", "lock", "--prefix", "1"}} {
		path := filepath.Join(s.dir, token)
		s.must(program(append([]string{"keygen", "--out", path}, flags...)...).Run())
		text, err := os.ReadFile(path)
		s.must(err)
		lines := strings.Split(strings.TrimSpace(string(text)), "\n")
		s.tokens[token] = lines[len(lines)-1]
		all += s.tokens[token] + "\n"
	}
	s.write("tokens", all)
	s.env = []string{"DMUTEX_API_TOKEN_FILE=" + s.giveToken("old")}
	return s
}

func (s *setup) start(proxies int) *trial {
	agents := fleet.StartForTest(s.t, fleet.Config{
		Members:  fleet.Names(1),
		APIToken: s.tokens["old"],
		Flags:    func(string) []string { return []string{"--api-token-file", filepath.Join(s.dir, "tokens")} },
	})
	return newTrial(s.t, agents, s.driver, proxies, s.surroundings)
}

func (s *setup) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// write replaces a file at once, and returns its path. The file is as an editor on Windows saves it.
func (s *setup) write(file, text string) string {
	path := filepath.Join(s.dir, file)
	s.must(os.WriteFile(path+".next", []byte("\ufeff"+strings.ReplaceAll(text, "\n", "\r\n")), 0o600))
	s.must(os.Rename(path+".next", path))
	return path
}

func (s *setup) giveToken(token string) string { return s.write("token", s.tokens[token]+"\n") }

func (s *setup) isSentWith(c *call, token string) bool {
	return c.request.Header.Get("Authorization") == "Bearer "+s.tokens[token]
}

// serveTLS gives the proxies the certificate agent, whose CAs are issuing and root. The CA other is unrelated.
func (s *setup) serveTLS() {
	s.issue("other", nil, true)
	issuing := s.issue("issuing", s.issue("root", nil, true), true)
	agent := s.issue("agent", issuing, false)
	agent.Certificate = append(agent.Certificate, issuing.Certificate...)
	s.tls = &tls.Config{Certificates: []tls.Certificate{*agent}}
}

func (s *setup) certificate(subject string) string { return filepath.Join(s.dir, subject+".crt") }

// systemStore returns a plain copy of a certificate, because no code of this project reads it.
func (s *setup) systemStore(subject string) string {
	text, err := os.ReadFile(s.certificate(subject))
	s.must(err)
	path := filepath.Join(s.dir, "system.crt")
	s.must(os.WriteFile(path, []byte(strings.TrimPrefix(string(text), "\ufeff")), 0o600))
	return path
}

func (s *setup) issue(subject string, issuer *tls.Certificate, isCA bool) *tls.Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.must(err)
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: subject},
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(time.Hour),
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
		BasicConstraintsValid: true,
		IsCA:                  isCA,
	}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	s.must(err)
	leaf, err := x509.ParseCertificate(der)
	s.must(err)
	s.write(subject+".crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}
