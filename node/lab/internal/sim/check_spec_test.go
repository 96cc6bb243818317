package sim

import "testing"

// The check must only observe. It may not change what the cores do.
func TestSpecCheckDoesNotAffectARun(t *testing.T) {
	o := FromSeed(1)
	CleanRestartsProfile(&o)
	o.Change = ChangeOptions{}
	checked := Run(o, 0)
	o.NoSpec = true
	unchecked := Run(o, 0)
	if checked.Digest != unchecked.Digest {
		t.Errorf("got digest %x with the check, want %x as without it", checked.Digest, unchecked.Digest)
	}
	if checked.Stats.SpecDeadlines == 0 || unchecked.Stats.SpecDeadlines != 0 {
		t.Errorf("checked %d deadlines by default and %d with NoSpec, want some and none",
			checked.Stats.SpecDeadlines, unchecked.Stats.SpecDeadlines)
	}
}
