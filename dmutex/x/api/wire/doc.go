// Package wire defines the bodies and headers of the HTTP API, as in
// docs/reference/openapi.json. The server and package client both use them. A field whose name ends
// in MS is a number of milliseconds, and one whose name ends in NS is a number of nanoseconds.
//
// This package is not covered by the compatibility promise of package dmutex.
package wire
