//go:build slow && !race

package dmutex

const fullSize = true
