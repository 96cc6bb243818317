//go:build slow

package lab_test

const onSockets = true
