// Package async passes work and signals between goroutines without blocking the sender. A slow
// logger, terminal or callback must never delay the renewal of leases.
package async
