//go:build !linux

package agent

// checkAccess is needed only for the systemd service.
func (*config) checkAccess(...string) error { return nil }
