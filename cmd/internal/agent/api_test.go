package agent

import (
	"net"
	"testing"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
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
