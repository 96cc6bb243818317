package redis

import (
	"io"
	"strings"
	"testing"
	"time"
)

func TestAuth(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.password = "secret"
		c.dial("n01").says(`GET k -> -NOAUTH Authentication required.
			HELLO 3 -> -NOAUTH...
			AUTH "" -> -WRONGPASS...
			AUTH secret wrong -> -WRONGPASS...
			HELLO 3 AUTH u wrong -> -WRONGPASS...
			SCRIPT LOAD x -> -NOAUTH...
			AUTH secret -> +OK
			GET k -> nil
			RESET -> +RESET
			GET k -> -NOAUTH...
			HELLO 3 AUTH anybody secret -> %7...
			GET k -> _`)
	})
}

func TestOnlyAnIdleClientThatHasLoggedInMayStay(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		c.password = "secret"
		stranger, idle, slow, deaf := c.dial("n01"), c.dial("n01"), c.dial("n01"), c.dial("n01")
		for _, client := range []*conn{idle, slow, deaf} {
			client.says("AUTH secret -> +OK")
		}
		io.WriteString(slow, "*1\r\n")
		io.WriteString(deaf, "PING\r\n")
		time.Sleep(patience - time.Second)
		stranger.says("PING -> -NOAUTH...")
		io.WriteString(slow, "$4\r\n")
		time.Sleep(2 * time.Second)
		for _, client := range []*conn{stranger, slow, deaf} {
			client.says("PING -> closed")
		}
		idle.says("PING -> +PONG")
	})
}

func TestNonsenseEndsAConnection(t *testing.T) {
	inCluster(t, 1, func(c *cluster) {
		for _, text := range []string{
			"*256\r\n", "*-1\r\n", "*1\r\n$-1\r\n", "*1\r\n:1\r\n", "*1\r\n$1\r\nabc", "*2\r\n$1\r\na\r\n$24576\r\n", strings.Repeat("x", 1024), "POST / HTTP/1.1\r\n",
		} {
			a := c.dial("n01")
			go io.WriteString(a, "\r\n*0\r\necho x\n"+text)
			if got := a.reply() + a.reply(); !strings.HasPrefix(got, "'x'-ERR Protocol error") {
				c.t.Errorf("%.40q: %s", text, got)
			}
			a.says("PING -> closed")
		}
	})
}

// No bytes on a connection, and no script, may panic the agent or spoil it for the next client.
func FuzzConnection(f *testing.F) {
	f.Add("*2\r\n$3\r\nGET\r\n$1\r\nk\r\n")
	for line := range strings.Lines(likeRedis) {
		command, _, _ := strings.Cut(line, " -> ")
		if parts := strings.Split(command, `"`); len(parts) > 1 {
			command = parts[1]
		}
		f.Add(command + "\r\n")
	}
	f.Fuzz(func(t *testing.T, text string) {
		inCluster(t, 1, func(c *cluster) {
			a := c.dial("n01")
			go io.Copy(io.Discard, a)
			io.WriteString(a, "SET k value\r\n"+text)
			if len(text) <= maxScriptBytes {
				c.dial("n01").do(`EVAL "` + strings.ReplaceAll(text, `"`, "'") + `" 1 k v`)
			}
			time.Sleep(time.Second)
			c.dial("n01").says(acquire + "the-next-client's v -> +OK")
		})
	})
}
