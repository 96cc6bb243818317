// Package platform tests the promises that depend on the operating system, with real processes.
// With the build tag full, the tests run on Linux, macOS and Windows alike. With the tag slow,
// Linux also runs random scripts under random faults. A plain "go test" runs only
// TestProgramRunsACommand.
package platform
