package redis

import (
	"context"
	"crypto/sha1"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	lua "github.com/yuin/gopher-lua"
	"github.com/yuin/gopher-lua/ast"
	"github.com/yuin/gopher-lua/parse"
)

// Limits of scripts. Beyond maxScripts or maxAllScriptBytes all are forgotten, and clients send them again.
const (
	maxScriptBytes    = 16 << 10
	maxScriptTokens   = 1000 // the time to compile grows with their square
	maxNumberBytes    = 64   // the compiler reads a number again for each term of its sum
	maxScriptKeys     = 16
	maxScripts        = 1000
	maxAllScriptBytes = 512 << 10
)

// scripts compiles and runs one script at a time, which bounds their memory. None waits for anything.
type scripts struct {
	mu      sync.Mutex
	known   map[string]*lua.FunctionProto // by SHA1
	bytes   int
	sandbox *sandbox
}

func newScripts() *scripts {
	return &scripts{known: map[string]*lua.FunctionProto{}, sandbox: newSandbox()}
}

func sha1hex(text string) string { return fmt.Sprintf("%x", sha1.Sum([]byte(text))) }

func (s *scripts) find(hash string) (*lua.FunctionProto, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if script := s.known[strings.ToLower(hash)]; script != nil {
		return script, nil
	}
	return nil, replyError("NOSCRIPT No matching script. Please use EVAL.")
}

func (s *scripts) load(text string) (*lua.FunctionProto, error) {
	if len(text) > maxScriptBytes {
		return nil, errorf("ERR a script has at most %d bytes", maxScriptBytes)
	}
	hash := sha1hex(text)
	s.mu.Lock()
	defer s.mu.Unlock()
	if script := s.known[hash]; script != nil {
		return script, nil
	}
	script, err := compile(text)
	if err != nil {
		return nil, errorf("ERR Error compiling script: %v", err)
	}
	weight := len(text) + 256*strings.Count(text, "function") // even an empty one compiles to kilobytes
	if len(s.known) == maxScripts || s.bytes+weight > maxAllScriptBytes {
		s.forget()
	}
	s.known[hash], s.bytes = script, s.bytes+weight
	return script, nil
}

func (s *scripts) forget() {
	clear(s.known)
	s.bytes = 0
}

func compile(text string) (_ *lua.FunctionProto, err error) {
	defer func() {
		if fault := recover(); fault != nil { // no text may end the agent
			err = fmt.Errorf("%v", fault)
		}
	}()
	scanner, lexer := parse.NewScanner(strings.NewReader(text), "script"), &parse.Lexer{}
	for n := 0; lexer.Token.Type != parse.EOF && err == nil; n++ { // Parse finds the same error
		if lexer.Token, err = scanner.Scan(lexer); n > maxScriptTokens {
			return nil, fmt.Errorf("a script has at most %d words and symbols", maxScriptTokens)
		}
		if lexer.Token.Type == parse.TNumber && len(lexer.Token.Str) > maxNumberBytes {
			return nil, fmt.Errorf("a number has at most %d digits", maxNumberBytes)
		}
	}
	chunk, err := parse.Parse(strings.NewReader(text), "script")
	if err != nil {
		return nil, err
	}
	mendAssignments(reflect.ValueOf(chunk))
	return lua.Compile(chunk, "script")
}

// mendAssignments turns a, b = b, a into a, b = valuesName(b, a). The compiler of gopher-lua 1.1.2
// would set a before it has read it.
func mendAssignments(v reflect.Value) {
	switch kind := v.Kind(); {
	case !v.IsValid() || !v.CanInterface():
	case kind == reflect.Pointer || kind == reflect.Interface:
		mendAssignments(v.Elem())
	case kind == reflect.Slice:
		for i := range v.Len() {
			mendAssignments(v.Index(i))
		}
	case kind == reflect.Struct:
		for _, field := range v.Fields() {
			mendAssignments(field)
		}
		if s, is := reflect.TypeAssert[*ast.AssignStmt](v.Addr()); is && len(s.Rhs) > 1 {
			s.Rhs = []ast.Expr{&ast.FuncCallExpr{Func: &ast.IdentExpr{Value: valuesName}, Args: s.Rhs}}
		}
	}
}

func (c *session) script(args []string) any {
	switch sub := strings.ToUpper(args[0]); {
	case sub == "LOAD" && len(args) == 2:
		if _, err := c.scripts.load(args[1]); err != nil {
			return err
		}
		return sha1hex(args[1])
	case sub == "EXISTS":
		var known []any
		for _, hash := range args[1:] {
			_, err := c.scripts.find(hash)
			known = append(known, oneIf(err == nil))
		}
		return known
	case sub == "FLUSH":
		c.scripts.mu.Lock()
		defer c.scripts.mu.Unlock()
		c.scripts.forget()
		return ok
	}
	return unknown("subcommand", args[0])
}

func eval(get func(*scripts, string) (*lua.FunctionProto, error), readOnly bool) func(context.Context, *session, []string) any {
	return func(ctx context.Context, c *session, args []string) any {
		n, valid := size(args[1], "", min(maxScriptKeys, len(args)-2))
		if !valid {
			return errorf("ERR the number of keys is 0 to %d, and not more than there are arguments", maxScriptKeys)
		}
		script, err := get(c.scripts, args[0])
		if err != nil {
			return err
		}
		keys, argv := args[2:2+n], args[2+n:]
		return c.store.transact(ctx, c.client, keys, func(t *transaction) any {
			t.scripted = true
			c.scripts.mu.Lock()
			defer c.scripts.mu.Unlock()
			return c.scripts.sandbox.run(script, keys, argv, func(words []string) any { return c.call(t, words, readOnly) })
		})
	}
}

// call runs a command for a script. One that fails changes nothing, even if the script goes on.
func (s *Server) call(t *transaction, words []string, readOnly bool) any {
	cmd, err := s.lookUp(words)
	if err != nil {
		return err
	}
	if cmd.onKeys == nil {
		return errorf("ERR a script may not call %s", words[0])
	}
	for _, key := range cmd.keys(words[1:]) {
		if !slices.Contains(t.keys, key) {
			return errorf("ERR a script may use only the keys in KEYS, and %.255q is not there", key)
		}
	}
	before := slices.Clone(t.drafts)
	reply := cmd.onKeys(t, words[1:])
	if readOnly && slices.ContainsFunc(t.drafts, func(d draft) bool { return d.written }) {
		reply = replyError("ERR Write commands are not allowed from read-only scripts.")
	}
	if _, failed := reply.(error); failed {
		for i := range before {
			t.drafts[i].content, t.drafts[i].written = before[i].content, before[i].written
		}
	}
	return reply
}
