package redis

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// version is what clients are told. From 8.4 on they would use commands that the door does not know.
const version = "7.2.0"

// session is one connection.
type session struct {
	*Server
	client
	id                    int64
	loggedIn, resp3, over bool
	inMulti               bool // between MULTI and its end
}

// command has one of onKeys and onSession. Scripts may call the former.
type command struct {
	least, most int // arguments
	keyEvery    int // each so many of them is a key, from the first on; 0: none
	onKeys      func(t *transaction, args []string) any
	onSession   func(ctx context.Context, c *session, args []string) any
}

func allCommands() map[string]command {
	all := keyCommands()
	add := func(names string, least, most int, run func(context.Context, *session, []string) any) {
		for name := range strings.FieldsSeq(names) {
			all[name] = command{least: least, most: most, onSession: run}
		}
	}
	local := func(name string, least, most int, run func(*session, []string) any) {
		add(name, least, most, func(_ context.Context, c *session, args []string) any { return run(c, args) })
	}
	local("HELLO", 0, maxWords, (*session).hello)
	local("AUTH", 1, 2, (*session).auth)
	local("SELECT", 1, 1, (*session).selectDB)
	local("CLIENT", 1, maxWords, (*session).setClient)
	local("RESET", 0, 0, (*session).reset)
	local("INFO", 0, maxWords, (*session).info)
	local("CONFIG", 2, maxWords, (*session).config)
	local("SCRIPT", 1, maxWords, (*session).script)
	local("KEYS", 1, 1, func(c *session, args []string) any { return c.keys(args[0]) })
	local("DBSIZE", 0, 0, func(c *session, _ []string) any { return int64(len(c.keys("*"))) })
	local("WAIT", 2, 2, func(c *session, _ []string) any {
		return int64(len(slices.DeleteFunc(c.store.Node.Members(), func(m dmutex.MemberStatus) bool { return m.Self })))
	})
	local("QUIT", 0, maxWords, func(c *session, _ []string) any { c.over = true; return ok })
	add("EVAL", 2, maxWords, eval((*scripts).load, false))
	add("EVAL_RO", 2, maxWords, eval((*scripts).load, true))
	add("EVALSHA", 2, maxWords, eval((*scripts).find, false))
	add("EVALSHA_RO", 2, maxWords, eval((*scripts).find, true))
	add("DMUTEX.TOKEN", 2, 2, func(ctx context.Context, c *session, args []string) any {
		return c.store.token(ctx, c.lockOf(args[0]), args[1])
	})
	return all
}

func (s *Server) lookUp(words []string) (command, error) {
	cmd, known := s.commands[strings.ToUpper(words[0])]
	switch n := len(words) - 1; {
	case !known:
		return cmd, unknown("command", words[0])
	case n < cmd.least || n > cmd.most || cmd.keyEvery == 2 && n%2 != 0:
		return cmd, errorf("ERR wrong number of arguments for '%s' command", strings.ToLower(words[0]))
	}
	return cmd, nil
}

func unknown(what, word string) error {
	return errorf("ERR unknown %s '%.128s': this is a dmutex agent, which keeps locks only", what, word)
}

func (cmd command) keys(args []string) (keys []string) {
	for i := 0; cmd.keyEvery > 0 && i < len(args); i += cmd.keyEvery {
		keys = append(keys, args[i])
	}
	return keys
}

const errNoAuth = replyError("NOAUTH Authentication required.")

func (c *session) execute(ctx context.Context, words []string) any {
	name, args := strings.ToUpper(words[0]), words[1:]
	cmd, err := c.lookUp(words)
	switch {
	case name == "POST" || name == "HOST:": // a web page can have a browser send commands in the body of a request
		c.over = true
		return errProtocol()
	case c.loggedIn && name == "MULTI", c.inMulti && name != "RESET" && name != "QUIT":
		return c.refuseTransaction(name)
	case err != nil:
		return err
	case !c.loggedIn && name != "AUTH" && name != "HELLO" && name != "QUIT" && name != "RESET":
		return errNoAuth
	case cmd.onSession != nil:
		return cmd.onSession(ctx, c, args)
	}
	return c.store.transact(ctx, c.client, cmd.keys(args), func(t *transaction) any { return cmd.onKeys(t, args) })
}

// refuseTransaction fails as Redis does for a faulty one. Many clients send all of it before they read a reply, so an error to
// MULTI alone would let the commands behind it run.
func (c *session) refuseTransaction(name string) any {
	switch c.inMulti = name != "EXEC" && name != "DISCARD"; name {
	case "MULTI", "DISCARD":
		return ok
	case "EXEC":
		return replyError("EXECABORT a dmutex agent has no transactions: use a script")
	}
	return unknown("command", "MULTI")
}

func (c *session) hello(args []string) any {
	resp3 := c.resp3
	if len(args) > 0 {
		if resp3 = args[0] == "3"; !resp3 && args[0] != "2" {
			return replyError("NOPROTO unsupported protocol version")
		}
		args = args[1:]
	}
	for len(args) > 0 {
		var reply any = errSyntax
		switch option := strings.ToUpper(args[0]); {
		case option == "AUTH" && len(args) >= 3:
			reply, args = c.auth(args[1:3]), args[3:]
		case option == "SETNAME" && len(args) >= 2:
			reply, args = c.setClient(args[:2]), args[2:]
		}
		if reply != ok {
			return reply
		}
	}
	if !c.loggedIn {
		return errNoAuth
	}
	c.resp3 = resp3
	return pairs{"server", "redis", "version", version, "proto", 2 + oneIf(resp3), "id", c.id, "mode", "standalone", "role", "master", "modules", []any{}}
}

func (c *session) auth(args []string) any {
	if !c.accepts(args[len(args)-1]) {
		return replyError("WRONGPASS invalid username-password pair or user is disabled.")
	}
	c.loggedIn = true
	return ok
}

func (c *session) reset([]string) any {
	*c = session{Server: c.Server, id: c.id, client: client{addr: c.addr}, loggedIn: c.accepts("")}
	return status("RESET")
}

func (c *session) selectDB(args []string) any {
	db, valid := size(args[0], "", 15)
	if !valid {
		return replyError("ERR DB index is out of range")
	}
	c.db = db
	return ok
}

func (c *session) setClient(args []string) any {
	switch sub, all := strings.ToUpper(args[0]), strings.ToUpper(strings.Join(args, " ")); {
	case sub == "SETNAME" && len(args) == 2:
		if strings.ContainsFunc(args[1], func(r rune) bool { return r <= ' ' || r > '~' }) {
			return replyError("ERR Client names cannot contain spaces, newlines or special characters.")
		}
		c.name = args[1]
	case all == "GETNAME" && c.name == "":
		return nil
	case all == "GETNAME":
		return c.name
	case all == "ID":
		return c.id
	case sub == "SETINFO", sub == "NO-EVICT", sub == "NO-TOUCH":
	case all == "TRACKING ON OPTIN", all == "TRACKING OFF": // nothing is cached before CLIENT CACHING YES
	default:
		return unknown("subcommand", args[0])
	}
	return ok
}

func (c *session) config(args []string) any {
	if !strings.EqualFold(args[0], "GET") {
		return unknown("subcommand", args[0])
	}
	return pairs{}
}

func (c *session) info([]string) any {
	return fmt.Sprintf("# Server\r\nredis_version:%s\r\nredis_mode:standalone\r\narch_bits:64\r\ndmutex_version:%s\r\n"+
		"connected_clients:%d\r\nloading:%d\r\nrole:master\r\ncluster_enabled:0\r\n",
		version, dmutex.Version(), c.connections.Load(), oneIf(starting(c.store.Node.Ready())))
}

func (c *session) keys(pattern string) []any {
	flat := strings.NewReplacer("/", "\x00").Replace // to Redis a slash is a character like any other
	pattern = flat(pattern)
	var found []any
	for _, lock := range c.store.locks(c.db) {
		key := strings.TrimPrefix(lock, c.lockOf(""))
		if matches, _ := path.Match(pattern, flat(key)); matches {
			found = append(found, key)
		}
	}
	return found
}

func timeNow(*transaction, []string) any {
	now := time.Now()
	return []any{strconv.FormatInt(now.Unix(), 10), strconv.Itoa(now.Nanosecond() / 1000)}
}
