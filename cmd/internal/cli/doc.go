// Package cli implements the commands of the dmutex program: their flags, their output and their
// exit statuses.
//
// help.go prints the short help. The long descriptions of the commands are in package manual.
//
// The command "dmutex lock" has its flags in lock.go. lock_invocation.go drives one invocation
// through its two phases, which are in lock_acquire.go and lock_command.go. The command talks to an
// agent through package client, and runs the user's command through package runner. The daemon of
// "dmutex agent" is in package agent.
package cli
