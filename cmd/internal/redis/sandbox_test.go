package redis

import (
	"fmt"
	"strings"
	"testing"
)

// TestRedisScripts of package acceptance measures time and memory.
func TestLimitsOfScripts(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		a := c.dial("n01")
		a.says(`EVAL "while true do pcall(function() while true do end end) end" 0 -> -ERR the script takes too long...
			EVAL "local s = 'x' for i = 1, 14 do s = s .. s end" 0 -> -ERR the script needs too much memory...
			EVAL "local function f() f() end f()" 0 -> -ERR ...stack overflow...
			EVAL "local function f(...) return f(1, ...) end f()" 0 -> -ERR...
			EVAL "local t = {} t[1] = t return t" 0 -> -ERR the reply of a script has at most...
			EVAL "return string.format('%100d', 1)" 0 -> -ERR ...invalid format...
			EVAL "return type(_G or load or loadstring or require or os or io or getfenv or getmetatable or ('').rep or string.find or table.sort)" 0 -> 'nil'
			EVAL "return #{unpack(ARGV)}" 0` + strings.Repeat(" x", 250) + ` -> :250
			EVAL "return x` + strings.Repeat("+1", maxScriptTokens/2) + `" 0 -> -ERR Error compiling script...
			EVAL "` + strings.Repeat(" ", maxScriptBytes+1) + `" 0 -> -ERR a script has at most...`)
		for i := range maxScripts + 1 {
			a.says(fmt.Sprintf(`EVAL "return %d" 0 -> :%[1]d`, i))
		}
		a.says("EVALSHA " + sha1hex("return 0") + " 0 -> -NOSCRIPT...")
	})
}

func TestAScriptLeavesNothingBehind(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.dial("n01").says(`EVAL "x, type = 1, 1" 0 -> nil
			EVAL "redis.call = 1" 0 -> -ERR...
			EVAL "rawset(math, 'x', 1)" 0 -> -ERR...
			EVAL "('').__index.x = 1" 0 -> -ERR...
			EVAL "return type(x or math.x or string.x)" 0 -> 'nil'` +
			strings.Repeat("\n"+`EVAL "for i = 1, 500 do pcall(unpack, {}, 1, 1e9) end" 0 -> nil`, 3) + `
			EVAL "unpack({}, 1, 2000)" 0 -> -ERR ...overflow...`)
	})
}
