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

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/cmd/internal/api"
	"github.com/treequorum/dmutex/cmd/internal/runner"
	"github.com/treequorum/dmutex/cmd/internal/stall"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/proxy"
)

// hostileTexts are what breaks logs and screens.
func hostileTexts() map[string]string {
	return map[string]string{
		"newline": "a\nlevel=error", "carriage return": "a\rb", "NUL": "a\x00b", "ANSI": "\x1b[2Jgone", "C1": "a\u009b2Jb",
		"invalid UTF-8": "a\xff\xfe", "half a rune": "a\xe2\x82", "right-to-left": "a\u202egnp.exe", "isolate": "a\u2066b",
		"line separator": "a\u2028b", "tab": "a\tb", "delete": "a\x7fb",
	}
}

// startDev starts a single node with the API that an agent gives it, and returns the
// address.
func startDev(t testing.TB, log *logrus.Logger) string {
	t.Helper()
	cfg := dmutex.DefaultLocalConfig()
	cfg.Name, cfg.Peers, cfg.Standalone, cfg.Logger = devName, []dmutex.Peer{{Name: devName}}, true, log
	node, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	server := api.NewServer(api.ServerConfig{
		Node: node, Locks: node.Proxy(), TTL: cfg.LeaseTTL, Clock: proxy.Now, Processes: runner.Processes{}, Log: log,
	})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if err := server.Shutdown(ctx, func() error { return nil }); err != nil {
			t.Error(err)
		}
		<-served
		if err := node.Close(ctx); err != nil {
			t.Error(err)
		}
	})
	return listener.Addr().String()
}

// Names and labels that break logs are refused, and nothing of them reaches a log
// as it is.
func TestS16HostileNames(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		for _, format := range []string{"text", "json"} {
			var out buffer
			log := newLogger(&agentConfig{logLevel: logrus.DebugLevel, logFormat: format}, &out)
			addr := startDev(t, log)
			for what, text := range hostileTexts() {
				label, err := json.Marshal(map[string]any{"label": text})
				if err != nil {
					t.Fatal(err)
				}
				for _, try := range []struct{ name, body string }{{text, `{}`}, {"nightly", string(label)}} {
					if strings.Contains(what, "UTF-8") || strings.Contains(what, "half") {
						try.body = `{}` // JSON has no such thing
						try.name = text
					}
					resp, err := http.Post("http://"+addr+"/v1/locks/"+url.PathEscape(try.name)+"/acquire", "application/json", strings.NewReader(try.body+"\n"))
					if err != nil {
						t.Fatal(err)
					}
					answer, _ := io.ReadAll(resp.Body)
					_ = resp.Body.Close()
					if !bytes.Contains(answer, []byte(`"code":"invalid_name"`)) || bytes.Contains(answer, []byte(text)) {
						t.Errorf("%s as %q with %s: answered %s, want invalid_name, without the text as it is", what, try.name, try.body, answer)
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
					t.Errorf("%s: the log has %U as it is:\n%q", format, r, out.String())
					break
				}
			}
		}
	})
}

// Whatever a line is about, it stays one line that is printable.
func TestS16LogsAreEscaped(t *testing.T) {
	for _, format := range []string{"text", "json", "colours"} {
		for what, text := range hostileTexts() {
			var out bytes.Buffer
			log := newLogger(&agentConfig{logLevel: logrus.InfoLevel, logFormat: format}, &out)
			if format == "colours" {
				log.SetFormatter(plainFormatter{&logrus.TextFormatter{ForceColors: true}})
			}
			log.WithFields(logrus.Fields{"peer": text, text: 1}).WithError(fmt.Errorf("from %s", text)).Warn("refused " + text)
			line := strings.TrimSuffix(out.String(), "\n")
			if format == "colours" {
				line = strings.NewReplacer("\x1b[33m", "", "\x1b[0m", "").Replace(line)
			}
			if strings.IndexFunc(line, func(r rune) bool { return !unicode.IsPrint(r) }) >= 0 || strings.ContainsRune(line, unicode.ReplacementChar) {
				t.Errorf("%s, %s: %q", format, what, line)
			}
		}
	}
	if got := plainText("ü 日本 \"quoted\" \\ it's"); got != "ü 日本 \"quoted\" \\ it's" {
		t.Errorf("harmless text became %s", got)
	}
	if got, want := plainText("a\x1b[2J\xff\u202e\n"), `a\x1b[2J\xff\u202e\n`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// The members' port answers nothing that is not of the protocol: no page, no debug,
// no list of locks.
func TestS25PeerPortAnswersNoHTTP(t *testing.T) {
	cfg := dmutex.DefaultLocalConfig()
	cfg.Name, cfg.Listen = "a", "127.0.0.1:0"
	cfg.Peers = []dmutex.Peer{{Name: "a", Addr: "127.0.0.1:1"}, {Name: "b", Addr: "127.0.0.1:2"}, {Name: "c", Addr: "127.0.0.1:3"}}
	node, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = node.Close(context.Background()) }()
	for _, path := range []string{"/", "/metrics", "/debug/pprof/", "/debug/vars", "/v1/status", "/v1/locks", "/healthz"} {
		conn, err := net.Dial("tcp", node.Addr())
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
