// Package leaseclock reads the clock on which leases expire. All processes on a machine read the
// same clock, so a deadline that an agent reports is valid in its caller.
//
// This package is not covered by the compatibility promise of package dmutex.
package leaseclock
