// Package stories holds the tests of the library that need only its public API. It has no code of
// its own.
//
// A story follows a cluster through a situation, such as a partition or a crash, and checks what
// the callers see. Each file is named after its subject. The tests in suite_*_test.go run once
// against a node, and once against an agent.
//
// Stories start their nodes with package lab or dmutextest. A test that needs a private name of
// package dmutex, or that concerns one of its files, belongs beside that file and has its name.
//
// This package is not covered by the compatibility promise.
package stories
