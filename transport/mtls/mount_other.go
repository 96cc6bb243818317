//go:build !linux

package mtls

func isOnReadOnlyMount(string) bool { return false }
