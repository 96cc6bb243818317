package cli

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/treequorum/dmutex/dmutex"
)

// hostileTexts returns strings that would corrupt a log or a terminal.
func hostileTexts() map[string]string {
	return map[string]string{
		"newline": "a\nlevel=error", "carriage return": "a\rb", "NUL": "a\x00b", "ANSI": "\x1b[2Jgone", "C1": "a\u009b2Jb",
		"invalid UTF-8": "a\xff\xfe", "half a rune": "a\xe2\x82", "right-to-left": "a\u202egnp.exe", "isolate": "a\u2066b",
		"line separator": "a\u2028b", "tab": "a\tb", "delete": "a\x7fb",
	}
}

// Names and labels that would corrupt a log are rejected, and never reach the log unescaped.
func TestHostileNamesAreRejected(t *testing.T) {
	p, addr := startAgent(t, "--dev", "--log-level", "debug")
	out := &p.stderr
	for what, text := range hostileTexts() {
		label, err := json.Marshal(map[string]any{"label": text})
		if err != nil {
			t.Fatal(err)
		}
		for _, try := range []struct{ name, body string }{{text, `{}`}, {"nightly", string(label)}} {
			if strings.Contains(what, "UTF-8") || strings.Contains(what, "half") {
				try.body = `{}` // JSON cannot carry invalid UTF-8.
				try.name = text
			}
			resp, err := http.Post("http://"+addr+"/v1/locks/"+url.PathEscape(try.name)+"/acquire", "application/json", strings.NewReader(try.body+"\n"))
			if err != nil {
				t.Fatal(err)
			}
			answer, _ := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			if !bytes.Contains(answer, []byte(`"code":"bad_request"`)) || bytes.Contains(answer, []byte(text)) {
				t.Errorf("%s as %q with %s: answered %s, want bad_request, without the raw text", what, try.name, try.body, answer)
			}
		}
	}
	resp, err := http.Post("http://"+addr+"/v1/locks/"+strings.Repeat("x", 1<<20), "application/json", strings.NewReader("{}\n"))
	if err != nil || resp.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("a name of 1 MiB: %v, %v, want status 431", resp, err)
	} else {
		_ = resp.Body.Close()
	}
	for _, r := range strings.ReplaceAll(out.String(), "\n", "") {
		if !unicode.IsPrint(r) {
			t.Errorf("the log contains an unescaped %U:\n%q", r, out.String())
			break
		}
	}
}

// The port for peers speaks only the lock protocol. It serves no status and no debug information.
func TestPeerPortDoesNotServeHTTP(t *testing.T) {
	cfg := dmutex.Config{Credentials: dmutex.Insecure(), NoStateDir: true}
	cfg.LeaseTTL = time.Second
	cfg.Name, cfg.Listen = "a", "127.0.0.1:0"
	cfg.Peers = []dmutex.Peer{{Name: "a", Addr: "127.0.0.1:1"}, {Name: "b", Addr: "127.0.0.1:2"}, {Name: "c", Addr: "127.0.0.1:3"}}
	node, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = node.Close(context.Background()) }()
	for _, path := range []string{"/", "/metrics", "/debug/pprof/", "/debug/vars", "/v1/status", "/v1/locks", "/healthz"} {
		conn, err := net.Dial("tcp", node.Status().Addr)
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.SetDeadline(time.Now().Add(patience))
		_, _ = fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", path)
		answer, err := bufio.NewReader(conn).ReadByte()
		if err == nil {
			t.Errorf("GET %s was answered, first with %q", path, answer)
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("GET %s: the connection was left open", path)
		}
		_ = conn.Close()
	}
}
