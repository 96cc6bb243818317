package value

import (
	"fmt"
	"testing"
)

// frozenClockHost is a host whose clock does not advance. Its other methods must not be called.
type frozenClockHost struct{ Host }

func (frozenClockHost) Now() int64 { return 0 }

// A scan that has seen an older record of the key may be running for two lease TTLs.
func TestV11_SealedRecordIsKeptForTwoTTLs(t *testing.T) {
	const ttl = 1000
	for age, want := range map[int64]int{0: 1, 2*ttl - 1: 1, 2 * ttl: 0} {
		m := &Machine{host: frozenClockHost{}, cfg: Config{TTL: ttl}}
		m.table.put(&Record{Lock: "x"})
		m.table.entries[0].sealed = true
		m.table.entries[0].sealedAt = -age
		m.forget()
		if m.Len() != want {
			t.Errorf("%d records remain %d ns after the seal at a TTL of %d ns, want %d", m.Len(), age, ttl, want)
		}
	}
}

func TestForgettingFreesMemory(t *testing.T) {
	const burst = 1000
	for _, perSweep := range []int{1, 100, burst} {
		m := &Machine{host: frozenClockHost{}}
		for i := range burst {
			m.table.put(&Record{Lock: fmt.Sprint(i)})
		}
		for want := burst - perSweep; want >= 0; want -= perSweep {
			for i := range perSweep {
				m.table.entries[i].sealed = true
			}
			m.forget()
			if capacity := cap(m.table.entries); m.Len() != want || capacity > 4*want {
				t.Fatalf("%d per sweep: %d records with a capacity of %d, want %d with at most %d",
					perSweep, m.Len(), capacity, want, 4*want)
			}
		}
	}
}
