package node

import "testing"

// restartedMark returns the mark of member b after a crash, once it has read the wall clocks of the members.
// They are given as offsets from the right time, and so is the result.
func restartedMark(t *testing.T, clocks map[string]Duration) (mark Duration, isRaised bool) {
	const rightTime = Duration(1_800_000_000) * Second
	s := newSolo(t, "b", 5, func(cfg *Config) { cfg.PersistentState = voterState("b", configuration(1, "abcde")) })
	s.n.SetWallClock(s.now, int64(rightTime))
	s.wait(oneT / 4)
	for _, name := range sortedKeys(clocks) {
		s.answer(name, Message{Type: MsgKeepAliveAck, Wall: Timestamp(rightTime + oneT/4 + clocks[name])})
	}
	mark = Duration(s.n.member.markOf(lockL)) * Microsecond
	return mark - rightTime, mark > Second
}

func TestR41_OnlyClocksThatAgreeRaiseTheMarkAfterACrash(t *testing.T) {
	const day = 24 * 3600 * Second
	for name, tt := range map[string]struct {
		clocks   map[string]Duration
		isRaised bool
	}{
		"all agree":             {map[string]Duration{"a": 0, "c": 0, "d": 0, "e": 0}, true},
		"a majority is heard":   {map[string]Duration{"a": 0, "c": 0}, true},
		"a minority is ahead":   {map[string]Duration{"a": year, "c": year, "d": 0, "e": 0}, true},
		"a minority is behind":  {map[string]Duration{"a": -year, "c": -day, "d": 0, "e": 0}, true},
		"the first is slow":     {map[string]Duration{"a": -500 * Second, "c": 0, "d": 0, "e": 0}, true},
		"a minority is heard":   {map[string]Duration{"a": 0}, false},
		"no majority agrees":    {map[string]Duration{"a": 0, "c": day, "d": 2 * day, "e": year}, false},
		"the heard ones differ": {map[string]Duration{"a": 0, "c": -day}, false},
	} {
		mark, isRaised := restartedMark(t, tt.clocks)
		wait := newTiming(oneT, testDrift).startupWait
		if isRaised != tt.isRaised || isRaised && (mark < wait-Millisecond || mark > wait) {
			t.Errorf("%s: raised: %v, to the time %v; want %v, and the end of the startup wait", name, isRaised, mark, tt.isRaised)
		}
	}
}
