//go:build slow || full

package testsize

// Full reports whether the tests run at their full size.
const Full = true
