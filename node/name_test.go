package node

import (
	"slices"
	"testing"
)

func TestLockNamesRoundTrip(t *testing.T) {
	for _, want := range []LockName{
		{"db", RoleLock, 0},
		{"db", RoleTurn, 0},
		{"db", RoleShare, 1},
		{"db", RoleShare, MaxShares},
		{"db:slot 2", RoleLock, 0},
		{"db", RoleSlot, 1},
		{"db", RoleSlot, MaxSlots},
	} {
		text := want.Encode()
		if got, ok := ParseLockName(text); !ok || got != want || len(text) > len(want.Lock)+MaxNameSuffix {
			t.Errorf("%q: got %+v, %v, want %+v with a suffix of at most %d bytes", text, got, ok, want, MaxNameSuffix)
		}
	}
}

// Each lock must have exactly one name, or two nodes could hold it under different names.
func TestMalformedSuffixesAreRefused(t *testing.T) {
	for _, suffix := range []string{
		"", "lock 0", "slot", "slot 0", "slot 02", "slot +2", "slot 257", "share 0", "share 1025", "queue", "queue 1",
		"slot 2" + separator + "share 1",
	} {
		name := "db" + separator + suffix
		if got, ok := ParseLockName(name); ok || got != (LockName{Lock: name}) {
			t.Errorf("%q: got %+v, %v, want a refusal", name, got, ok)
		}
	}
}

// A page of a report ends at a name, so the names of one lock must be adjacent.
func TestInternalNamesSortDirectlyAfterTheirLock(t *testing.T) {
	if names := []string{"db", slotName("db", 2), "db ", "db!"}; !slices.IsSorted(names) {
		t.Errorf("%q are not in order", names)
	}
}
