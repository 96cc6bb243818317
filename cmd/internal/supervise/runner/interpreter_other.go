//go:build !linux

package runner

// checkInterpreters does nothing on this system. Starting the program reveals any problem.
func checkInterpreters(string) error { return nil }
