package addr

import "testing"

func TestHostNamesMayLackTheDomain(t *testing.T) {
	for names, want := range map[[2]string]bool{
		{"h1", "H1.example.net."}:             true,
		{"h1.example.net", "h1.example.net."}: true,
		{"h1.example.net", "h1.example.org"}:  false,
		{"h1", "h10"}:                         false,
		{"10", "10.0.0.1"}:                    false,
	} {
		if sameHost(names[0], names[1]) != want || sameHost(names[1], names[0]) != want {
			t.Errorf("%q: want %v", names, want)
		}
	}
}
