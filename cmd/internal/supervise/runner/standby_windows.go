package runner

// standby is empty, because this system has no guard process.
type standby struct{}

// Prepare does nothing on this system.
func Prepare(cfg *Config) (cancel func()) { return cfg.nesting.release }
