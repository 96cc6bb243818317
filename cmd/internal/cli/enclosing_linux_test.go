package cli

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

// underLock runs a script under "dmutex lock" with the given arguments. In the script, $0 is the
// program.
func underLock(t testing.TB, api, args, script string) *process {
	t.Helper()
	program, _ := os.Executable()
	return launch(t, api, append(strings.Fields("lock "+args), "--", "sh", "-c", script, program)...)
}

func (p *process) wantLines(lines ...string) {
	p.t.Helper()
	for _, line := range lines {
		p.wantLine(line)
	}
}

func TestValueWorksUnderTheEnclosingLeases(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	_, other := startAgent(t, "--dev", "--ttl", longTTL) // This agent is another cluster.
	p := underLock(t, "127.0.0.1:1", "a b/1 --api 127.0.0.1:1,"+api, `
		"$0" value a --set 41 && "$0" value a --if 41 --set 42 && "$0" value a --if 42 && "$0" value a
		"$0" value a --if 41 --delete; echo $?
		"$0" value a --if 41; echo $?
		"$0" value b/1 --set x && "$0" value b/1 --delete && "$0" value b/1 --if ''; echo $?
		"$0" lock c --api `+other+` -- sh -c '"$0" value b/1 --set outer && "$0" value c --set inner' "$0"`)
	p.wantLines("42", "42", "1", "42", "1", "0")
	p.want(exitOK)
	launch(t, api, "value", "b/1").wantLine("outer")
	launch(t, other, "value", "c").wantLine("inner")
}

func TestValueFailsAfterTheEnclosingLeaseHasEnded(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	for _, forced := range []bool{false, true} {
		p := underLock(t, api, "a", `printf '%s\n' "$DMUTEX_LOCKS"; "$0" value a --set held; echo written; cat`)
		variable := p.line()
		p.wantLine("written")
		if forced {
			launch(t, api, "unlock", "--force", "--yes", "a").want(exitOK)
		}
		_ = p.stdin.Close()
		p.status()
		for _, args := range []string{"--set stale", "--delete", "--if held", "--if held --set stale", ""} {
			stale := underLock(t, api, "b", `read -r DMUTEX_LOCKS; "$0" value a `+args)
			_, _ = fmt.Fprintln(stale.stdin, variable)
			stale.want(exitLost)
			stale.wantMessage("no longer holds a")
		}
		launch(t, api, "value", "a").wantLine("held")
	}
	for _, command := range []string{"value a --set stale", "lock a -- true"} {
		p := underLock(t, api, "b", `DMUTEX_LOCKS=hidden$DMUTEX_LOCKS "$0" `+command)
		p.want(exitUsage)
		if text := p.stderr.String(); !strings.Contains(text, "DMUTEX_LOCKS") || strings.Contains(text, "hidden") {
			t.Errorf("%s wrote %q, want only the name of the malformed variable", command, text)
		}
	}
}

func TestValueIsReadOnlyUnderASharedLockOrASlot(t *testing.T) {
	t.Parallel()
	_, api := startAgent(t, "--dev", "--ttl", longTTL)
	launch(t, api, "value", "a", "--set", "1").want(exitOK)
	for _, kind := range []string{"--shared", "--limit 2", "--limit 1"} {
		p := underLock(t, api, "a "+kind, `for flag in --set=2 --delete --if=1; do "$0" value a $flag; echo $?; done; "$0" value a`)
		p.wantLines("64", "64", "64", "1")
		p.want(exitOK)
		p.wantMessage("need an exclusive lock")
	}
}

// The command has no token, and cannot read the CA unless the CA is too large for its environment.
func TestValueNeedsNoCredentialsUnderAnEnclosingLease(t *testing.T) {
	t.Parallel()
	certificate, key := localhostCertificate(t)
	token := secretFile(t, "token", keygen.NewSecret())
	_, api := startAgent(t, "--dev", "--ttl", longTTL, "--api-token-file", token,
		"--api-cert-file", secretFile(t, "crt", certificate), "--api-key-file", secretFile(t, "key", key))
	api = strings.Replace(api[strings.Index(api, "127."):], "127.0.0.1", "localhost", 1)
	for text, prepare := range map[string]string{certificate + key: "rm ", strings.Repeat(certificate, 500): "test -f "} {
		ca := secretFile(t, "ca", text)
		dir, _ := os.Getwd()
		relative, _ := filepath.Rel(dir, ca)
		p := underLock(t, "192.0.2.1:1", "a --api "+api+" --api-token-file "+token+" --api-ca-file "+relative, prepare+ca+`
			cd /proc/self/fd; export DMUTEX_API_TOKEN_FILE=/unreadable
			case $DMUTEX_LOCKS in *PRIVATE*) echo "the variable has a key"; esac
			"$0" value a --set 42 && "$0" value a`)
		p.wantLine("42")
		p.want(exitOK)
	}
}

// Each process adds one to a counter. The job's own calls come before and after theirs.
func TestConcurrentValueCommandsSurviveARestartOfTheAgent(t *testing.T) {
	t.Parallel()
	stall.Try(t, func(t testing.TB) {
		flags := []string{"--dev", "--ttl", "20s", "--api", freeport.Addrs(t, 1)[0]}
		agent, api := startAgent(t, flags...)
		p := underLock(t, api, "a --once ever", `"$0" value a --set 0
			seq 24 | xargs -P 6 -n 1 sh -c '
				n=$("$0" value a) || exit
				until n=$("$0" value a --if $n --set $((n + 1))); do [ $? = 1 ] || exit; done
				[ $1 != 3 ] || echo busy' "$0" && "$0" value a`)
		p.wantLine("busy")
		agent.signal(syscall.SIGTERM)
		agent.want(exitOK)
		startAgent(t, flags...)
		p.wantLine("24")
		p.want(exitOK)
		if text := p.stderr.String(); text != "" {
			t.Errorf("it wrote %q", text)
		}
	})
}

// localhostCertificate returns a self-signed certificate that lists no IP address, and its key.
func localhostCertificate(t testing.TB) (certificate, key string) {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{DNSNames: []string{"localhost"}, NotAfter: time.Now().AddDate(1, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, _ := x509.MarshalPKCS8PrivateKey(private)
	encode := func(kind string, data []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: data}))
	}
	return encode("CERTIFICATE", der), encode("PRIVATE KEY", keyDER)
}
