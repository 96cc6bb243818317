// Package platform tests the promises that depend on the operating system, with real processes. The
// same tests run on Linux, macOS and Windows.
package platform
