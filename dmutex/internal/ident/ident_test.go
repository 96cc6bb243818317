package ident

import "testing"

func FuzzParseLease(f *testing.F) {
	f.Add("1.2.3.4")
	f.Add("a.2.3.4") // This is a request ID, and not a lease ID.
	f.Add("x...")
	f.Add("node.1.2.3.4")
	f.Add("10.0.0.1:7970.18c3f0a1b2c3d4e5.ffffffffffffffff.1f.0")
	f.Add(".0.0.0.0")
	f.Fuzz(func(t *testing.T, s string) {
		h, ok := ParseLease(s)
		if !ok {
			return
		}
		if again, ok := ParseLease(h.String()); !ok || again != h {
			t.Errorf("%q became %v, %v", s, again, ok)
		}
	})
}
