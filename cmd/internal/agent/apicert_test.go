package agent

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/sirupsen/logrus/hooks/test"

	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

// installCertificate replaces the certificate and the key in dir by those for a host, or for no
// host if that is empty. The certificate is valid for one day after the time of issue.
func installCertificate(t *testing.T, dir, host string, issued time.Time) {
	t.Helper()
	ca := testca.New(t)
	ca.Write(dir, ca.Server(host, func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = issued, issued.Add(24*time.Hour)
		if host == "" {
			c.DNSNames = nil
		}
	}))
	for _, name := range []string{mtls.CertFile, mtls.KeyFile} {
		_ = os.Chtimes(filepath.Join(dir, name), time.Now(), time.Now()) // The file system does not know virtual time.
	}
}

func TestAPICertificateIsReloadedUnlessItIsUseless(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, c := t.TempDir(), defaultConfig()
		c.apiCertFile, c.apiKeyFile = filepath.Join(dir, mtls.CertFile), filepath.Join(dir, mtls.KeyFile)
		installCertificate(t, dir, "old.example", time.Now())
		if err := c.loadAPICertificate(); err != nil {
			t.Fatal(err)
		}
		log, lines := test.NewNullLogger()
		problems := &reporter{log: log}
		defer problems.want(t, problem.APICertificateExpires, true)
		go newReloader(t.Context(), &agent{config: c, log: logrus.NewEntry(log)}, problems).run(t.Context(), nil)
		for _, step := range []struct {
			host string
			age  time.Duration
		}{
			{"new.example", 0},
			{"", 0},
			{"expired.example", 48 * time.Hour},
			{"future.example", -2 * 365 * 24 * time.Hour},
		} {
			time.Sleep(time.Second)
			installCertificate(t, dir, step.host, time.Now().Add(-step.age))
			time.Sleep(certPollInterval)
			if cert, _ := c.apiCert.getter()(nil); cert.Leaf.VerifyHostname("new.example") != nil {
				t.Errorf("after installing %v: the API serves a certificate for %v, want new.example", step.host, cert.Leaf.DNSNames)
			}
		}
		var all strings.Builder
		for _, entry := range lines.AllEntries() {
			line, _ := entry.String()
			all.WriteString(line)
		}
		if text := all.String(); !strings.Contains(text, "lists no DNS name") || !strings.Contains(text, "the API certificate of this node expires on") {
			t.Errorf("the log lacks the error or the expiry warning:\n%s", text)
		}
	})
}
