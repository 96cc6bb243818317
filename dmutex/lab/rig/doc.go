// Package rig is the harness that the tests of package dmutex share with those of package local. Unlike
// package lab, it starts each node by hand, observes single messages, and lets a test replace any input of a
// node.
//
//   - cluster.go starts and stops nodes, and steps.go does so by a short script.
//   - sockets.go and programs.go give them TCP and TLS, and nameserver.go gives them host names.
//   - helpers.go, values.go and watch.go make calls, and check their results.
//
// This package is not covered by the compatibility promise.
package rig
