// Package agent is the daemon that "dmutex agent" runs. It reads the settings, starts a node, and
// serves the HTTP API of package server on top of that node. It also handles signals, reloads
// credentials and reports to systemd.
//
// [Run] is the place to start reading. [Check] validates the same settings without starting
// anything, and [Recover] uses them to repair the state directory of a stopped agent.
package agent
