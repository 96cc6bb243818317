//go:build !slow

package lab_test

// onSockets reports whether onBoth also uses real sockets, which takes seconds for each test.
const onSockets = false
