// Package platform tests the promises that depend on the operating system, with real processes. The
// fast tests run on Linux, macOS and Windows alike. With the build tag slow, Linux also runs random
// scripts under random faults.
package platform
