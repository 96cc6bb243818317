// Package cli implements the commands of the dmutex program: their flags and their output.
//
// help.go prints the short help. The long descriptions of the commands are in package manual.
//
// The command "dmutex lock" is in package lock, and the daemon of "dmutex agent" is in package
// agent. All commands share the flags of package option and the statuses of package exit.
package cli
