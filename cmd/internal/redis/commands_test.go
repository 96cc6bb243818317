package redis

import (
	"bufio"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os/exec"
	"strings"
	"testing"
	"time"
)

var seed = flag.Uint64("seed", 1, "of the commands of TestLikeRedis")

// likeRedis is a dialog that goes the same way with Redis 7.0.
const likeRedis = `ping -> +PONG
	PING x -> 'x'
	ECHO "" -> ''
	TIME -> *2 '...' '...'
	GET -> -ERR wrong number of arguments for 'get' command
	MSET a 1 b -> -ERR wrong number of arguments for 'mset' command
	HELLO 4 -> -NOPROTO...
	HELLO 3 SETNAME me -> %7 'server' 'redis' 'version' '7...' 'proto' :3 'id' :... 'mode' 'standalone' 'role' 'master' 'modules' *0
	MGET k -> *1 _
	EVAL "return nil" 0 -> _
	CONFIG GET x -> %0
	CLIENT GETNAME -> 'me'
	CLIENT SETNAME "a b" -> -ERR Client names cannot...
	CLIENT ID -> :...
	CLIENT NO-EVICT on -> +OK
	CLIENT TRACKING ON OPTIN -> +OK
	CLIENT TRACKING OFF -> +OK
	CLIENT MAINT_NOTIFICATIONS on -> -ERR unknown subcommand...
	SELECT 16 -> -ERR DB index is out of range
	SELECT 15 -> +OK
	MSET k 1 a/b-c 2 -> +OK
	KEYS a* -> *1 'a/b-c'
	KEYS [j-l] -> *1 'k'
	DBSIZE -> :2
	RESET -> +RESET
	CLIENT GETNAME -> nil
	HELLO -> *14 ...'proto' :2...
	CONFIG GET x -> *0
	DBSIZE -> :0
	PUBLISH c m -> :0
	SPUBLISH c m -> :0
	SET k v XX -> nil
	SET k v NX XX -> -ERR syntax error
	SET k v EX 0 -> -ERR invalid expire time in 'set' command
	SET k v PX 1.5 -> -ERR value is not an integer or out of range
	SET k value nx get px 900000000000000 -> nil
	SET k value XX KEEPTTL GET -> 'value'
	EXPIRE k 800000000000 GT -> :0
	EXPIRE k 100 LT -> :1
	PERSIST k -> :1
	PTTL k -> :-1
	GETSET k value -> 'value'
	STRLEN k -> :5
	GETRANGE k 1 -2 -> 'alu'
	SUBSTR k 3 99 -> 'ue'
	TOUCH k k j -> :2
	TYPE k -> +string
	MSETNX j 1 k 1 -> :0
	GETDEL k -> 'value'
	TTL k -> :-2
	SETEX a 100 v -> +OK
	PSETEX b 100000 v -> +OK
	SETNX c v -> :1
	SET d v EXAT 1 -> +OK
	EXPIREAT a 9000000000 XX -> :1
	PEXPIREAT b 1 -> :1
	UNLINK a b c d -> :2
	SCRIPT LOAD "return 1" -> 'e0e1f9fabfc9d4800c877a703b823ac0578ff8db'
	SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0 -> *2 :1 :0
	EVALSHA_RO E0E1F9FABFC9D4800C877A703B823AC0578FF8DB 0 -> :1
	SCRIPT FLUSH -> +OK
	EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0 -> -NOSCRIPT No matching script. Please use EVAL.
	EVAL "return (" 0 -> -ERR Error compiling script...
	EVAL "return 1" 1 -> -ERR ...
	EVAL "return {1.9, true, false, {KEYS[1], ARGV[1]}, redis.status_reply('A'), nil, 2}" 1 k v -> *5 :1 :1 nil *2 'k' 'v' +A
	EVAL "return redis.error_reply('MY fault')" 0 -> -MY fault
	EVAL "return {ok = 'a\r\n+b'}" 0 -> +a  +b
	EVAL "redis.setresp(3) return type(redis.call('get', KEYS[1]))" 1 k -> 'nil'
	EVAL "return {type(redis.call('get', KEYS[1])), redis.call('ping').ok, type(redis.pcall('get').err)}" 1 k -> *3 'boolean' 'PONG' 'string'
	EVAL "redis.log(redis.LOG_DEBUG, 'x') return {redis.replicate_commands(), redis.sha1hex(''):sub(1, 4):upper()}" 0 -> *2 :1 'DA39'
	EVAL "return string.format('%s %03d %.1f', table.concat(ARGV, '-'), math.max(1, 2), 0.5)" 0 a b -> 'a-b 002 0.5'
	EVAL "local a, b = 1, 2 local function f() a, b = b, a + b end f() a, b = b, a return {a, b}" 0 -> *2 :3 :2
	EVAL "redis.call('auth', 'x')" 0 -> -ERR ...
	EVAL_RO "redis.call('set', KEYS[1], 1)" 1 k -> -ERR Write commands are not allowed from read-only scripts...
	QUIT -> +OK
	PING -> closed`

func TestCommands(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		c.dial("n01").says(likeRedis)
		c.dial("n01").says(`INFO server -> '...redis_version:7.2.0...arch_bits:64...loading:0...role:master...cluster_enabled:0...'
			COMMAND DOCS -> *0
			READONLY -> +OK
			READWRITE -> +OK
			WAIT 1 0 -> :2
			CLIENT SETINFO lib-name x -> +OK
			CLIENT NO-TOUCH on -> +OK
			GET db15/k -> '1'
			SET k v IFEQ v -> nil
			SET k v -> +OK
			SET k w IFEQ v PX 1600 -> +OK
			PTTL k -> :1600
			TTL k -> :2
			DELEX k IFEQ v -> :0
			DELEX k IFEQ w -> :1
			DELEX db15/k -> :1`)
	})
}

func TestRefusals(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		a, name, value := c.dial("n01"), strings.Repeat("k", 255), strings.Repeat("v", 1024)
		a.says(`SET k v -> +OK
			SET k w XX -> -ERR SET without NX would take this lock from its holder...
			MSET j w k w -> -ERR SET without NX...
			HSET h f v -> -ERR unknown command 'HSET': this is a dmutex agent, which keeps locks only
			FLUSHALL -> -ERR ...would end all locks...
			FLUSHDB ASYNC -> -ERR ...would end all locks...
			CLIENT CACHING YES -> -ERR unknown subcommand...
			CLIENT TRACKING ON -> -ERR unknown subcommand...
			CONFIG SET a b -> -ERR unknown subcommand...
			EVAL "redis.call('del', 'k')" 1 j -> -ERR a script may use only the keys in KEYS...
			EVAL "redis.call('mset', 'j', 1, 'k', 1) error('no')" 2 j k -> -ERR ...no
			EVAL "redis.pcall('mset', 'j', 1, 'k', ARGV[1])" 2 j k v` + value + ` -> nil
			MGET j k -> *2 nil 'v'
			EVAL "local t = {} for i = 1, 9 do t[i] = ARGV[1] end table.concat(t)" 0 ` + value + ` -> -ERR ...a string has at most 8192 bytes
			EVAL "return 0.` + strings.Repeat("1", 63) + `" 0 -> -ERR ...a number has at most 64 digits
			EVAL "" 17` + strings.Repeat(" k", 17) + ` -> -ERR the number of keys is 0 to 16...
			SET j v` + value + ` -> -ERR the value of a lock has at most 1024 bytes
			SET ` + name + " " + value + ` -> +OK`)
		for _, bad := range []string{`""`, name + "k", "a\x01", "\xff"} {
			a.says("SETNX " + bad + " v -> -ERR a lock has a name of 1 to 255 bytes...")
		}
		s := c.door("n01").store
		s.mu.Lock()
		for i := len(s.keys); i < maxKeys; i++ {
			s.keys[fmt.Sprint(i)] = nil
		}
		s.mu.Unlock()
		a.says("SETNX j v -> -OOM...\nEXPIRE k 1 -> :1\nDEL k -> :1\nGET j -> nil\nSETNX j v -> :1")
	})
}

func TestLikeRedis(t *testing.T) {
	dial := startRedis(t)
	dial().says(likeRedis)
	redis, r := dial(), rand.New(rand.NewPCG(*seed, 0))
	var dialog strings.Builder
	for range 5000 {
		command := randomCommand(r)
		reply := redis.do(command)
		if strings.HasPrefix(reply, "-ERR") {
			reply = "-ERR..."
		}
		fmt.Fprintln(&dialog, command, "->", reply)
	}
	inCluster(t, 1, func(c *cluster) { c.dial("n01").says(dialog.String()) })
}

// randomCommand returns one whose reply does not depend on the clock. None repeats an option, which only Redis allows.
func randomCommand(r *rand.Rand) string {
	pick := func(choices string) string { all := strings.Split(choices, "|"); return all[r.IntN(len(all))] }
	parts := map[string]string{
		"k": "a|b|c", "v": `v|value|""`, "i": "0|1|3|99|-1|-2|-99|x", "j": "0|1|3|99|-1", "t": "90000000|90000000|0|-1|x", "at": "1|4000000000000|3000000000000",
		"if": "||NX|XX|GT|LT|x", "nx": "||nx|XX|NX XX", "get": "|GET", "ex": "||KEEPTTL|EX 90000|PX 0|PXAT 4000000000000|EX|EX 9 KEEPTTL",
	}
	words := strings.Fields(pick("SET k v nx ex get|SET k v get ex nx|SETEX k t v|PSETEX k t v|GETSET k v|MSET k v k v|SETNX k v|MSETNX a v b v|GET k|MGET k k|STRLEN k|" +
		"GETRANGE k i j|EXISTS k k|TYPE k|DEL k k|GETDEL k|EXPIRE k t|PEXPIRE k t NX|EXPIREAT k at if|PEXPIREAT k at if|PERSIST k"))
	for i, word := range words {
		if parts[word] != "" {
			words[i] = pick(parts[word])
		}
	}
	if strings.Contains(words[0], "SET") && !strings.HasSuffix(words[0], "NX") || r.IntN(2) == 0 { // only a script may replace a value
		return `EVAL "return redis.call(unpack(ARGV))" 3 a b c ` + strings.Join(words, " ")
	}
	return strings.Join(words, " ")
}

func startRedis(t *testing.T) (dial func() *conn) {
	dir := t.TempDir()
	server := exec.CommandContext(t.Context(), "redis-server", "--port", "0", "--unixsocket", dir+"/s", "--dir", dir, "--save", "")
	if err := server.Start(); err != nil {
		t.Skip("needs redis-server: ", err)
	}
	t.Cleanup(func() { _ = server.Wait() })
	return func() *conn {
		for range 3000 {
			if c, err := net.Dial("unix", dir+"/s"); err == nil {
				t.Cleanup(func() { c.Close() })
				return &conn{c, t, bufio.NewReader(c)}
			}
			time.Sleep(10 * time.Millisecond)
		}
		t.Fatal("redis-server does not answer")
		return nil
	}
}
