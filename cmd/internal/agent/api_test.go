package agent

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

func TestWildcardAddressIsDialedAsLoopback(t *testing.T) {
	for _, test := range []struct{ ip, want string }{
		{"127.0.0.1", "127.0.0.1:7980"},
		{"::1", "[::1]:7980"},
		{"0.0.0.0", "127.0.0.1:7980"},
		{"::", "127.0.0.1:7980"},
		{"10.0.0.1", "10.0.0.1:7980"},
	} {
		if got := dialAddr(&net.TCPAddr{IP: net.ParseIP(test.ip), Port: 7980}); got != test.want {
			t.Errorf("%s: %s, want %s", test.ip, got, test.want)
		}
	}
}

func TestTokenVariableAcceptsTheContentsOfATokenFile(t *testing.T) {
	want := keygen.NewSecret()
	for _, newline := range []string{"\n", "\r\n"} {
		t.Setenv(TokenVariable, want+newline)
		if got, err := LoadTokens(""); len(got) != 1 || got[0] != want || err != nil {
			t.Errorf("with the suffix %q: token %q, error %v, want %q", newline, got, err, want)
		}
	}
}

func TestCheckWarnsOfAFileInPlaceOfTheSocket(t *testing.T) {
	if !access.HasSockets {
		t.Skip("this system has no sockets")
	}
	c := &config{endpoints: access.Endpoints{Socket: "/dev/null"}, options: Options{Host: OrLocal(nil)}}
	if got := fmt.Sprint(c.socketWarnings()); !strings.Contains(got, "/dev/null exists") {
		t.Errorf("got %s, want a warning about that file", got)
	}
}

func TestCheckWarnsOfASecuredAgentWithoutASocket(t *testing.T) {
	if !access.HasSockets {
		t.Skip("this system has no sockets")
	}
	t.Setenv(SecretVariable, keygen.NewSecret())
	for api, want := range map[string]bool{"": false, "/s": false, "/s,127.0.0.1:1": false, "127.0.0.1:1": true} {
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		DefineFlags(flags)
		if err := flags.Parse([]string{"--peers=a=127.0.0.1:1", "--name=a", "--state=" + t.TempDir(), "--api=" + api}); err != nil {
			t.Fatal(err)
		}
		report := Check(t.Context(), Options{Flags: flags})
		warning := problem.New(problem.NoSocket, access.SystemSocket+",127.0.0.1:1").String()
		if slices.Contains(report.Warnings, warning) != want || len(report.Errors) > 0 {
			t.Errorf("%q: got the warnings %q and the errors %q", api, report.Warnings, report.Errors)
		}
	}
}
