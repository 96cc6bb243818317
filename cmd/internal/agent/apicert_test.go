package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/sirupsen/logrus/hooks/test"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/transport/mtls"
)

// installCertificate replaces the certificate and the key in dir by those of a new node. The
// certificate is valid for one day after the time of issue.
func installCertificate(t *testing.T, dir string, node keygen.Node, issued time.Time) {
	t.Helper()
	made, err := keygen.Make(keygen.Config{Dir: t.TempDir(), Days: 1, Now: issued, Nodes: []keygen.Node{node}})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{mtls.CertFile, mtls.KeyFile} {
		file := filepath.Join(dir, name)
		if err := os.Rename(filepath.Join(made.Nodes[0].Path, name), file); err != nil {
			t.Fatal(err)
		}
		_ = os.Chtimes(file, time.Now(), time.Now()) // The file system does not know virtual time.
	}
}

func TestAPICertificateIsReloadedUnlessItIsUseless(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, c := t.TempDir(), defaultConfig()
		c.apiCertFile, c.apiKeyFile = filepath.Join(dir, mtls.CertFile), filepath.Join(dir, mtls.KeyFile)
		installCertificate(t, dir, keygen.Node{Member: true, Name: "old.example"}, time.Now())
		if err := c.loadAPICertificate(); err != nil {
			t.Fatal(err)
		}
		log, lines := test.NewNullLogger()
		go newReloader(t.Context(), &agent{config: c, log: logrus.NewEntry(log)}).run(t.Context(), nil)
		for _, step := range []struct {
			node keygen.Node
			age  time.Duration
		}{
			{keygen.Node{Member: true, Name: "new.example"}, 0},
			{keygen.Node{Name: "a-client-has-no-host"}, 0},
			{keygen.Node{Member: true, Name: "expired.example"}, 48 * time.Hour},
			{keygen.Node{Member: true, Name: "future.example"}, -2 * 365 * 24 * time.Hour},
		} {
			time.Sleep(time.Second)
			installCertificate(t, dir, step.node, time.Now().Add(-step.age))
			time.Sleep(certPollInterval)
			if cert, _ := c.apiCert.getter()(nil); cert.Leaf.VerifyHostname("new.example") != nil {
				t.Errorf("after installing %v: the API serves a certificate for %v, want new.example", step.node, cert.Leaf.DNSNames)
			}
		}
		var all strings.Builder
		for _, entry := range lines.AllEntries() {
			line, _ := entry.String()
			all.WriteString(line)
		}
		if text := all.String(); !strings.Contains(text, "lists no DNS name") || !strings.Contains(text, apiExpiryWarning) {
			t.Errorf("the log lacks the error or the expiry warning:\n%s", text)
		}
	})
}
