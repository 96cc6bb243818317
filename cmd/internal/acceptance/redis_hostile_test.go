//go:build acceptance && linux

package acceptance

import (
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/fleet"
)

// hostileScripts get 8 KiB in ARGV[1].
func hostileScripts() map[string]string {
	const long = "local s = ARGV[1] "
	times := strings.Repeat
	list := long + "local t = {} for i = 1, 250 do t[i] = s end "
	return map[string]string{
		"loop":             "while true do end",
		"loop in pcall":    "while true do pcall(function() while true do end end) end",
		"loop in handler":  "local function f() while true do xpcall(f, f) end end f()",
		"recursion":        "local function f() return 1 + f() end f()",
		"tail calls":       "local function f(n) if n > 0 then return f(n-1) end while true do pcall(error, 'x') end end f(1000)",
		"long traceback":   "local t, n = {}, 0 t." + times("f", 5000) + " = function() n = n+1 while n > 55 do pcall(error, 'x') end t." + times("f", 5000) + "() end select(2, next(t))()",
		"doubling":         long + "while true do s = s .. s end",
		"many strings":     long + "local t = {} for i = 1, 1e9 do t[i] = s:sub(9) .. i end",
		"many tables":      "local t while true do t = {[255] = t} end",
		"far index":        "for i = 1, 1e9 do table.insert({}, 6e7, 1) rawset({}, 6e7, 1) end",
		"rep":              "return #string.rep('x', 1e9)",
		"search":           "return string.find('" + times("a", 30) + "', '" + times("a*", 30) + "b')",
		"concat":           list + "while true do table.concat(t, s) end",
		"sort":             list + "while true do table.sort(t, string.format) end",
		"format":           list + "while true do string.format('" + times("%q", 250) + "', unpack(t)) end",
		"format, more":     list + "local function f(...) string.format('" + times("% #x", 250) + "', ...) return f(...) end f(unpack(t))",
		"wide format":      "return string.format('%999999d', 1)",
		"unknown commands": long + "while true do redis.pcall(s) end",
		"varargs":          "local function f(...) return f(1, ...) end f()",
		"unpack":           "while true do pcall(xpcall, function() unpack({}, 1, 1e9) end, error) end",
		"endless reply":    "local t = {} t[1], t[2] = t, t return t",
		"long sum":         "return x" + times("+1", 8000),
		"shorter sum":      "return x+0." + times("1", 14000) + times("+.1", 495),
		"sum of numbers":   "return x" + times("+."+times("1", 18), 495),
		"concat in pcall":  list + "while true do pcall(table.concat, t) end",
		"signs":            "return " + times("- ", 8000) + "x",
		"nested tables":    "return -" + times("{", 8000) + times("}", 8000),
		"nested lengths":   "return " + times("#", 16000) + "x",
		"nested functions": times("f=function()", 1000) + times("end ", 1000) + "x()",
		"conditions":       "return -(x" + times(" or x", 3200) + ")",
		"jumps":            times("goto a ", 2200) + "::a:: goto a",
	}
}

func TestRedisScripts(t *testing.T) {
	check(t, func(t testing.TB) {
		d, scripts := startDoors(t, fleet.Direct, shortTTL), hostileScripts()
		for _, name := range slices.Sorted(maps.Keys(scripts)) {
			c, used, began := d.orRedis().dial("n1"), d.processorTime("n1"), time.Now()
			reply := c.do("EVAL", scripts[name], 0, strings.Repeat("\xff", 8<<10))
			took := time.Since(began)
			soon := min(took, d.processorTime("n1")-used) < 200*time.Millisecond // a busy machine is not the agent's fault
			expect(t, reply[0] == '-' && soon && d.peakMB("n1") < 64, "%s: %.0f ms, peak %d MB: %.70s", name, ms(took), d.peakMB("n1"), reply)
			if d.redis != nil {
				_ = d.redis.Kill()
			}
		}
	})
}

// It runs alone: it takes half of the files that this process may open.
func TestRedisFloods(t *testing.T) {
	d := startDoors(t, fleet.Direct, ttl).orRedis()
	job, good, began := d.lineUp("job", "n1").programs[0], d.dial("n1"), time.Now()
	t.Logf("     at first: %d MB", d.peakMB("n1"))
	for _, flood := range []struct {
		head, piece string
		thousands   int
	}{
		{"*1\r\n$1000000000\r\n", "x", 1e6}, {"GET ", "x", 1e6}, {"*1000001\r\n$6\r\nEXISTS\r\n", "$1\r\nk\r\n", 1000}, {"*2\r\n$3\r\nGET\r\n$500000000\r\n", "x", 499_000},
	} {
		c, pieces := d.dial("n1"), strings.Repeat(flood.piece, 1000)
		_, err := io.WriteString(c, flood.head)
		for i := 0; i < flood.thousands && err == nil; i++ {
			_, err = io.WriteString(c, pieces)
		}
		reply := c.send("", ttl)
		expect(t, strings.HasPrefix(reply, "-ERR Protocol") && d.peakMB("n1") < 64, "%q and so on: peak %d MB: %s", flood.head, d.peakMB("n1"), reply)
		_ = c.Close()
	}
	var crowd []redisConn
	for len(crowd) < 10_100 {
		c := d.dial("n1")
		if c.do("PING") != "+PONG" {
			break
		}
		crowd = append(crowd, c)
	}
	expect(t, len(crowd) == 9999, "%d more connections: peak %d MB", len(crowd), d.peakMB("n1"))
	d.dial("n1").says("PING", "-ERR max number of clients")
	for _, c := range crowd {
		_, _ = io.WriteString(c, "*2\r\n$24000\r\n"+strings.Repeat("x", 24000)+"\r\n")
	}
	good.says("SET k v NX", "+OK")
	reply := crowd[len(crowd)-1].send("", 20*time.Second)
	expect(t, reply == "no reply: EOF" && d.peakMB("n1") < 1000, "half a command on each: peak %d MB, then %s", d.peakMB("n1"), reply)
	d.dial("n1").says("PING", "+PONG")
	job.holds(began)
}
