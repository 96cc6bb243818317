//go:build slow

package dmutextest_test

const onSockets = true
