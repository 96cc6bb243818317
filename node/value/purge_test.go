package value

import (
	"fmt"
	"testing"
)

// frozenClockHost is a host whose clock does not advance. Its other methods must not be called.
type frozenClockHost struct{ Host }

func (frozenClockHost) Now() int64 { return 0 }

func TestForgettingFreesMemory(t *testing.T) {
	const burst = 1000
	for _, perSweep := range []int{1, 100, burst} {
		m := &Machine{host: frozenClockHost{}}
		for i := range burst {
			m.table.put(&Record{Key: Key{Lock: fmt.Sprint(i)}})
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
