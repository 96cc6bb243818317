// Package lock implements the command "dmutex lock", which runs another command under a lock.
//
// options.go defines the flags. invocation.go drives one invocation through its two phases, which
// are in acquire.go and command.go. waiting.go explains a long wait to the user. enclosing.go
// describes the leases to the user's command, so that a nested dmutex command can use them.
//
// The package calls the agent through package client, and runs the user's command through package
// runner.
package lock
