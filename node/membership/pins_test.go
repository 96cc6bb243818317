package membership

import (
	"testing"

	"github.com/treequorum/dmutex/node/lab/pins"
)

func TestFormatsArePinned(t *testing.T) {
	pins.Check(t, pins.Set{
		"cluster ID":   clusterID([]Voter{{Name: "a", Directory: 1}, {Name: "bc", Directory: 2}}),
		"a fixed list": fixedList([]string{"a", "bc"}).Cluster,
	})
}
