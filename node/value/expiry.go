package value

// This file contains everything that depends on wall clocks. If the clocks of a majority are within
// G of the true time, then Host.WallClocks returns times with these properties:
//
//	reached <= true time + G
//	bound   >= true time - G
//
// Each decision uses the time that errs on the safe side.

// Time returns the time from which to count the lifetime of a value (V6). The failure is NoQuorum
// if too few wall clocks are known, and ClocksDisagree if no majority of them can be correct. In
// that case, the time that a majority has reached may be that of a single wrong clock.
func (m *Machine) Time() (int64, Failure) {
	switch reached, bound, ok := m.host.WallClocks(); {
	case !ok:
		return 0, NoQuorum
	case bound-reached > 2*m.cfg.ClockError:
		return 0, ClocksDisagree
	default:
		return reached, 0
	}
}

// clockFailure returns why the wall clocks have not decided an operation in time (V6).
func (m *Machine) clockFailure() Failure {
	if _, _, ok := m.host.WallClocks(); !ok {
		return NoQuorum
	}
	return ClocksDisagree
}

// liveValue returns v, or no value if v has expired (V6). The second result is false if the wall
// clocks do not show which is the case.
func (m *Machine) liveValue(v Value) (Value, bool) {
	if v.Expires == 0 {
		return v, true
	}
	reached, bound, ok := m.host.WallClocks()
	if ok && v.Expires <= reached {
		return Value{}, true
	}
	return v, ok && v.Expires > bound-2*m.cfg.ClockError
}

// successor returns the record that a writer stores after current, in order to write goal (V7). The
// record has the value of current if the Keep must be extended first. It has no ballot yet. The
// result is nil if the wall clocks are not known.
func (m *Machine) successor(current *Record, goal Value) *Record {
	reached, bound, ok := m.host.WallClocks()
	if !ok {
		return nil
	}
	margin := 2 * m.cfg.ClockError
	r := &Record{Key: current.Key, Value: goal, Keep: max(current.Keep, min(bound+margin, Never)), Secured: current.Secured}
	if end := goal.end(); end > max(r.Secured, reached+margin) {
		// Keep grows by twice the lifetime, so that the next writes need not extend it again.
		r.Keep = max(r.Keep, end+min(end-reached, Never-end))
		r.Value = current.Value
	}
	return r
}

// isOutdated reports whether no reader needs a record any more (V7). The argument reached is the
// first result of Host.WallClocks.
//
// Every older record of the same key expires at most 2G after Keep. The clocks can make this member
// forget G too early, and a reader can take a value for live 3G too long. The sum is 6G.
func (m *Machine) isOutdated(r *Record, reached int64) bool {
	return r.Keep <= reached-6*m.cfg.ClockError
}

// isDead reports whether every reader finds no value in a record (V11). The margin is that of
// isOutdated.
func (m *Machine) isDead(r *Record, reached int64) bool {
	return r.Data == "" || r.end() <= reached-6*m.cfg.ClockError
}
