package redis

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"time"

	lua "github.com/yuin/gopher-lua"
)

// Limits of one run. A lock script takes some tens of steps for each key.
const (
	maxSteps       = 10_000
	maxRunTime     = 100 * time.Millisecond
	untimedSteps   = 200 // so that a lock script does not fail because the agent stood still
	maxStringBytes = 8 << 10
	maxStepBytes   = 128 << 10
	maxRunBytes    = 16 << 20
	maxReplyBytes  = 64 << 10
)

// valuesName is that of a function which returns its arguments. No script can spell it.
const valuesName = "(values)"

// sandbox is an interpreter in which a script can leave nothing behind for the next.
type sandbox struct {
	state   *lua.LState
	globals *lua.LTable              // the metatable of each run's own
	call    func(words []string) any // of the run under way
	resp3   bool                     // the same
}

func newSandbox() *sandbox {
	// t[6e7] = 1 would take a gigabyte in one step. The interpreter has only this one setting for the whole process.
	if lua.MaxArrayIndex != maxWords+1 {
		lua.MaxArrayIndex = maxWords + 1
	}
	l := lua.NewState(lua.Options{SkipOpenLibs: true, CallStackSize: 64, RegistrySize: 128, RegistryMaxSize: 1024})
	for _, open := range []lua.LGFunction{lua.OpenBase, lua.OpenTable, lua.OpenMath, lua.OpenString} {
		open(l)
	}
	s := &sandbox{state: l}
	// Nothing that reaches a metatable, and nothing that can take long or much in one step, as a sort or a search for a pattern can.
	globals := s.pick("_G", "assert error ipairs next pairs pcall rawequal rawget rawset select tonumber tostring type unpack xpcall")
	globals.RawSetString(valuesName, l.NewFunction((*lua.LState).GetTop))
	table := s.pick("table", "concat getn insert maxn remove")
	table.RawSetString("concat", l.NewFunction(limitedConcat(table.RawGetString("concat"))))
	text := s.pick("string", "len sub lower upper byte char format")
	text.RawSetString("format", l.NewFunction(limitedFormat(text.RawGetString("format"))))
	l.SetMetatable(lua.LString(""), s.readsFrom(text))
	for name, library := range map[string]lua.LValue{"string": text, "table": table, "math": l.GetGlobal("math"), "redis": s.redis()} {
		globals.RawSetString(name, &lua.LUserData{Metatable: s.readsFrom(library)}) // unlike a table, this cannot be written to
	}
	s.globals = s.readsFrom(globals)
	return s
}

func (s *sandbox) pick(library, names string) *lua.LTable {
	picked := s.state.NewTable()
	for name := range strings.FieldsSeq(names) {
		picked.RawSetString(name, s.state.GetField(s.state.GetGlobal(library), name))
	}
	return picked
}

func (s *sandbox) readsFrom(table lua.LValue) *lua.LTable { return s.field("__index", table) }

func (s *sandbox) field(name string, value lua.LValue) *lua.LTable {
	table := s.state.CreateTable(0, 1)
	table.RawSetString(name, value)
	return table
}

// limitedFormat takes what Lua's own does. The interpreter's takes all that Go does, such as widths of a million.
func limitedFormat(format lua.LValue) lua.LGFunction {
	valid := regexp.MustCompile(`^([^%]|%%|%[-+ #0]{0,5}\d{0,2}(\.\d{0,2})?[cdiouxXeEfgGqs])*$`)
	return func(l *lua.LState) int {
		if !valid.MatchString(arguments(l)[0]) {
			l.ArgError(1, "invalid format")
		}
		return passOn(l, format)
	}
}

// limitedConcat looks at the size first. The meter does not look into tables, and would let each step make megabytes.
func limitedConcat(concat lua.LValue) lua.LGFunction {
	return func(l *lua.LState) int {
		items, between, size := l.CheckTable(1), len(l.OptString(2, "")), 0
		for i := range items.Len() {
			size += between + len(lua.LVAsString(items.RawGetInt(i+1)))
		}
		if size-between > maxStringBytes {
			l.RaiseError("a string has at most %d bytes", maxStringBytes)
		}
		return passOn(l, concat)
	}
}

func passOn(l *lua.LState, to lua.LValue) int {
	l.Insert(to, 1)
	l.Call(l.GetTop()-1, 1)
	return 1
}

// arguments are one or more strings or numbers.
func arguments(l *lua.LState) []string {
	words := make([]string, max(1, l.GetTop()))
	for i := range words {
		words[i] = l.CheckString(i + 1)
	}
	return words
}

func (s *sandbox) redis() *lua.LTable {
	library := s.state.NewTable()
	for name, f := range map[string]func(l *lua.LState) lua.LValue{
		"call": func(l *lua.LState) lua.LValue {
			reply := s.call(arguments(l))
			if _, failed := reply.(error); failed {
				l.Error(s.toLua(reply), 0)
			}
			return s.toLua(reply)
		},
		"pcall":              func(l *lua.LState) lua.LValue { return s.toLua(s.call(arguments(l))) },
		"status_reply":       func(l *lua.LState) lua.LValue { return s.toLua(status(l.CheckString(1))) },
		"error_reply":        func(l *lua.LState) lua.LValue { return s.toLua(replyError(l.CheckString(1))) },
		"sha1hex":            func(l *lua.LState) lua.LValue { return lua.LString(sha1hex(l.CheckString(1))) },
		"log":                func(*lua.LState) lua.LValue { return lua.LNil },
		"setresp":            func(l *lua.LState) lua.LValue { s.resp3 = l.CheckInt(1) == 3; return lua.LNil },
		"replicate_commands": func(*lua.LState) lua.LValue { return lua.LTrue },
	} {
		library.RawSetString(name, s.state.NewFunction(func(l *lua.LState) int { l.Push(f(l)); return 1 }))
	}
	return library
}

// run returns a script's reply.
func (s *sandbox) run(script *lua.FunctionProto, keys, argv []string, call func([]string) any) (reply any) {
	defer func() {
		if fault := recover(); fault != nil { // the interpreter can panic while it describes an error
			reply = errorf("ERR the script broke the interpreter: %.512v", fault)
		}
	}()
	l, _ := s.state.NewThread() // a stack that has overflowed stays larger
	s.call, s.resp3 = call, false
	main := l.NewFunctionFromProto(script)
	main.Env = s.field("KEYS", list(s, keys))
	main.Env.RawSetString("ARGV", list(s, argv))
	main.Env.Metatable = s.globals
	meter := newMeter(l)
	defer meter.stop(nil)
	l.SetContext(meter)
	room := maxReplyBytes
	switch failure, failed := errors.AsType[*lua.ApiError](l.CallByParam(lua.P{Fn: main, NRet: 1, Protect: true})); {
	case meter.Err() != nil:
		return context.Cause(meter.Context)
	case !failed:
		reply = fromLua(l.Get(-1), &room)
	default:
		if reply, failed = fromLua(failure.Object, &room).(error); !failed {
			return errorf("ERR %.512s", failure.Object.String())
		}
	}
	if room < 0 {
		return errorf("ERR the reply of a script has at most %d bytes", maxReplyBytes)
	}
	return reply
}

func list[T any](s *sandbox, items []T) *lua.LTable {
	table := s.state.CreateTable(len(items), 0)
	for i, item := range items {
		table.RawSetInt(i+1, s.toLua(item))
	}
	return table
}

func (s *sandbox) toLua(reply any) lua.LValue {
	switch r := reply.(type) {
	case int64:
		return lua.LNumber(r)
	case string:
		return lua.LString(r)
	case status:
		return s.field("ok", lua.LString(r))
	case error:
		return s.field("err", lua.LString(r.Error()))
	case []any:
		return list(s, r)
	}
	if s.resp3 {
		return lua.LNil
	}
	return lua.LFalse
}

// fromLua takes the size of the reply from room, and stops when there is none: a table may contain itself.
func fromLua(value lua.LValue, room *int) any {
	*room -= 64
	switch v := value.(type) {
	case lua.LNumber:
		return int64(v)
	case lua.LString:
		*room -= len(v)
		return string(v)
	case *lua.LTable:
		if text, is := v.RawGetString("err").(lua.LString); is {
			*room -= len(text)
			return replyError(text)
		}
		if text, is := v.RawGetString("ok").(lua.LString); is {
			*room -= len(text)
			return status(text)
		}
		var items []any
		for i := 1; *room >= 0 && v.RawGet(lua.LNumber(i)) != lua.LNil; i++ {
			items = append(items, fromLua(v.RawGet(lua.LNumber(i)), room))
		}
		return items
	}
	if value == lua.LTrue {
		return int64(1)
	}
	return nil
}

// meter ends a run that takes too much. The interpreter has no hook for that, but it asks its context before each step.
type meter struct {
	context.Context //nolint:containedctx // it is one
	stop            context.CancelCauseFunc
	state           *lua.LState
	began           time.Time
	steps, bytes    int
}

func newMeter(l *lua.LState) *meter {
	ctx, stop := context.WithCancelCause(context.Background())
	return &meter{Context: ctx, stop: stop, state: l, began: time.Now()}
}

// Done charges a step with all that is in the registers: whatever it makes, it makes of that.
func (m *meter) Done() <-chan struct{} {
	before, longest := m.bytes, 0
	for i := range m.state.GetTop() {
		text, _ := m.state.Get(i + 1).(lua.LString)
		m.bytes, longest = m.bytes+32+len(text), max(longest, len(text))
	}
	switch m.steps++; {
	case m.bytes > maxRunBytes || m.bytes-before > maxStepBytes || longest > maxStringBytes:
		m.stop(errorf("ERR the script needs too much memory; a string has at most %d bytes", maxStringBytes))
	case m.steps > maxSteps || m.steps > untimedSteps && time.Since(m.began) > maxRunTime:
		m.stop(errorf("ERR the script takes too long: it has %d steps and %v", maxSteps, maxRunTime))
	}
	return m.Context.Done()
}
