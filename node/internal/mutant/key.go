package mutant

// Key is a parameter of the core's methods that only tests below node may call. No other package
// can import this one, so no other package can construct a Key.
type Key struct{}
