// Package ui has the browser tests of the status page, whose files are in dmutex/x/api/ui. The
// tests are here because they start agents and run commands.
package ui
