package value

// This file contains everything that depends on wall clocks. If the clocks of a majority are within
// G of the true time, then Host.WallClocks returns times with these properties:
//
//	reached <= true time + G
//	bound   >= true time - G
//
// Each decision uses the time that errs on the safe side.

// clockSpread returns by how much two correct wall clocks can differ, which is 2G.
func (m *Machine) clockSpread() int64 { return 2 * m.cfg.ClockError }

// Clocks holds the results of Host.WallClocks and the bound G, in nanoseconds.
type Clocks struct{ Reached, Bound, MaxError int64 }

// Time returns the wall clocks. The lifetime of a value counts from Reached (V6). The failure is
// NoQuorum if too few clocks are known, and ClocksDisagree if no majority of them can be correct.
// In that case, Reached may be the time of a single wrong clock.
func (m *Machine) Time() (_ Clocks, failure Failure) {
	reached, bound, ok := m.host.WallClocks()
	switch {
	case !ok:
		failure = NoQuorum
	case bound-reached > m.clockSpread():
		failure = ClocksDisagree
	}
	return Clocks{reached, bound, m.cfg.ClockError}, failure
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
	return v, ok && v.Expires > bound-m.clockSpread()
}

// isLive reports whether the wall clocks show that v is a value that has not expired (V6).
func (m *Machine) isLive(v Value) bool {
	v, known := m.liveValue(v)
	return known && v.Data != ""
}

// isDead reports whether no reader finds a live value in a record (V11). The argument reached is
// the first result of Host.WallClocks.
//
// This member's time can be G ahead, and a reader can take a value for live 3G too long.
func (m *Machine) isDead(r *Record, reached int64) bool {
	longExpired := r.Expires != 0 && r.Expires <= reached-4*m.cfg.ClockError
	return r.Data == "" || longExpired
}
