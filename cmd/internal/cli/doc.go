// Package cli implements the commands of the dmutex program: their flags, their output and their
// exit statuses.
//
// The command "dmutex lock" starts in lock.go. It talks to an agent through package client, and runs
// the user's command through package runner. The daemon of "dmutex agent" is in package agent.
package cli
