package redis

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

const maxValueBytes = 1 << 10

// micros is a time on the boot clock, or a span. Clients lock for thousands of years, and nanoseconds end at 292.
type micros int64

const (
	millisecond micros = 1000
	second             = 1000 * millisecond
	never       micros = math.MaxInt64
)

func (m micros) duration() time.Duration { return time.Duration(min(m, never/1000)) * time.Microsecond }

// keyCommands are all that scripts may call, too.
func keyCommands() map[string]command {
	const none, first, each, everyOther = 0, maxWords, 1, 2 // which arguments are keys
	all := map[string]command{}
	add := func(names string, least, most, keys int, run func(*transaction, []string) any) {
		for name := range strings.FieldsSeq(names) {
			all[name] = command{least: least, most: most, keyEvery: keys, onKeys: run}
		}
	}
	add("SET", 2, maxWords, first, set)
	add("SETEX", 3, 3, first, func(t *transaction, a []string) any { return set(t, []string{a[0], a[2], "EX", a[1]}) })
	add("PSETEX", 3, 3, first, func(t *transaction, a []string) any { return set(t, []string{a[0], a[2], "PX", a[1]}) })
	add("GETSET", 2, 2, first, func(t *transaction, a []string) any { return set(t, []string{a[0], a[1], "GET"}) })
	add("SETNX", 2, 2, first, setAllIfFree)
	add("MSETNX", 2, maxWords, everyOther, setAllIfFree)
	add("MSET", 2, maxWords, everyOther, func(t *transaction, a []string) any { return setAll(t, a, ok) })
	add("GET", 1, 1, first, func(t *transaction, a []string) any { return t.key(a[0]).get() })
	add("MGET", 1, maxWords, each, getAll)
	add("STRLEN", 1, 1, first, func(t *transaction, a []string) any { return int64(len(t.key(a[0]).value)) })
	add("GETRANGE SUBSTR", 3, 3, first, getRange)
	add("EXISTS TOUCH", 1, maxWords, each, exists)
	add("TYPE", 1, 1, first, func(t *transaction, a []string) any { return []status{"none", "string"}[oneIf(t.key(a[0]).exists())] })
	add("DEL UNLINK", 1, maxWords, each, del)
	add("DELEX", 1, 3, first, delIfEqual)
	add("GETDEL", 1, 1, first, func(t *transaction, a []string) any { return t.key(a[0]).put(content{}, t.key(a[0]).get()) })
	for name, unit := range map[string]string{"EXPIRE": "EX", "PEXPIRE": "PX", "EXPIREAT": "EXAT", "PEXPIREAT": "PXAT"} {
		add(name, 2, 4, first, func(t *transaction, a []string) any { return expire(t, a, unit) })
	}
	add("PERSIST", 1, 1, first, persist)
	add("TTL", 1, 1, first, func(t *transaction, a []string) any { return timeLeft(t, a[0], second) })
	add("PTTL", 1, 1, first, func(t *transaction, a []string) any { return timeLeft(t, a[0], millisecond) })
	add("PING", 0, 1, none, echo)
	add("ECHO", 1, 1, none, echo)
	add("TIME", 0, 0, none, timeNow)
	add("PUBLISH SPUBLISH", 2, 2, none, always(int64(0)))
	add("COMMAND", 0, maxWords, none, always([]any{}))
	add("READONLY READWRITE", 0, 0, none, always(ok))
	add("FLUSHALL FLUSHDB", 0, 1, none, always(replyError("ERR FLUSHALL and FLUSHDB would end all locks: delete the ones that you mean")))
	return all
}

func always(reply any) func(*transaction, []string) any {
	return func(*transaction, []string) any { return reply }
}

func echo(_ *transaction, args []string) any {
	if len(args) == 0 {
		return status("PONG")
	}
	return args[0]
}

// content is what a client sees of a key. The zero value is a key that does not exist.
type content struct {
	value string
	end   micros
}

func (c content) exists() bool { return c.end != 0 }

func (c content) get() any {
	if !c.exists() {
		return nil
	}
	return c.value
}

// put changes a draft and returns reply, or returns why it may not.
func (d *draft) put(c content, reply any) any {
	switch {
	case d.holder != nil:
		return errorf("ERR lock %q is held by a dmutex caller on node %s", d.lock, d.holder.Holder)
	case len(c.value) > maxValueBytes:
		return errorf("ERR the value of a lock has at most %d bytes", maxValueBytes)
	case !c.exists():
		c.value = ""
	}
	d.content, d.written = c, true
	return reply
}

// replace is put for a command that has not looked at the value. A script has.
func (t *transaction) replace(d *draft, c content, reply any) any {
	if d.exists() && d.holder == nil && d.value != c.value && !t.scripted {
		return replyError("ERR SET without NX would take this lock from its holder; add NX, or delete the key first")
	}
	return d.put(c, reply)
}

// end reads a time in the unit EX, PX, EXAT or PXAT. It returns zero for one that has passed.
func (t *transaction) end(unit, number string) (micros, error) {
	n, err := strconv.ParseInt(number, 10, 64)
	if err != nil {
		return 0, errNotInteger
	}
	scale := second
	if unit[0] == 'P' {
		scale = millisecond
	}
	span := min(max(micros(n), 0), never/2/scale) * scale
	if strings.HasSuffix(unit, "AT") {
		span -= t.wall
	}
	if span <= 0 {
		return 0, nil
	}
	return t.now + span, nil
}

type setOptions struct {
	condition, equal string // NX, XX, or IFEQ and its value
	unit, number     string // KEEPTTL, or what end reads
	get              bool
}

func parseSet(args []string) (o setOptions, err error) {
	for ; len(args) > 0; args = args[1:] {
		switch word := strings.ToUpper(args[0]); {
		case word == "GET":
			o.get = true
		case o.condition == "" && (word == "NX" || word == "XX"):
			o.condition = word
		case o.condition == "" && word == "IFEQ" && len(args) > 1:
			o.condition, o.equal, args = word, args[1], args[1:]
		case o.unit == "" && word == "KEEPTTL":
			o.unit = word
		case o.unit == "" && slices.Contains([]string{"EX", "PX", "EXAT", "PXAT"}, word) && len(args) > 1:
			o.unit, o.number, args = word, args[1], args[1:]
			if n, err := strconv.ParseInt(o.number, 10, 64); err == nil && n <= 0 {
				return o, replyError("ERR invalid expire time in 'set' command")
			}
		default:
			return o, errSyntax
		}
	}
	return o, nil
}

func set(t *transaction, args []string) any {
	next := content{args[1], never}
	o, err := parseSet(args[2:])
	if err == nil && o.unit != "" && o.unit != "KEEPTTL" {
		next.end, err = t.end(o.unit, o.number)
	}
	if err != nil {
		return err
	}
	d := t.key(args[0])
	if o.unit == "KEEPTTL" && d.exists() {
		next.end = d.end
	}
	var done, notDone any = ok, nil
	if o.get {
		done, notDone = d.get(), d.get()
	}
	switch {
	case o.condition == "NX" && d.exists(), o.condition == "XX" && !d.exists(), o.condition == "IFEQ" && d.get() != o.equal:
		return notDone
	case o.condition == "IFEQ":
		return d.put(next, done)
	}
	return t.replace(d, next, done)
}

func setAll(t *transaction, args []string, reply any) any {
	for pair := range slices.Chunk(args, 2) {
		if err := t.replace(t.key(pair[0]), content{pair[1], never}, nil); err != nil {
			return err
		}
	}
	return reply
}

func setAllIfFree(t *transaction, args []string) any {
	for pair := range slices.Chunk(args, 2) {
		if t.key(pair[0]).exists() {
			return int64(0)
		}
	}
	return setAll(t, args, int64(1))
}

func getAll(t *transaction, keys []string) any {
	values := make([]any, len(keys))
	for i, key := range keys {
		values[i] = t.key(key).get()
	}
	return values
}

func getRange(t *transaction, args []string) any {
	value := t.key(args[0]).value
	var bounds [2]int
	for i := range bounds {
		n, err := strconv.Atoi(args[1+i])
		if err != nil {
			return errNotInteger
		}
		if bounds[i] = n; n < 0 {
			bounds[i] = max(0, len(value)+n)
		}
	}
	end := min(bounds[1], len(value)-1) + 1
	return value[min(bounds[0], end):end]
}

func exists(t *transaction, keys []string) any {
	var count int64
	for _, key := range keys {
		count += oneIf(t.key(key).exists())
	}
	return count
}

func del(t *transaction, keys []string) any {
	var count int64
	for _, key := range keys {
		count += oneIf(t.key(key).exists())
		if err := t.key(key).put(content{}, nil); err != nil {
			return err
		}
	}
	return count
}

func delIfEqual(t *transaction, args []string) any {
	switch {
	case len(args) == 1:
	case len(args) == 2 || !strings.EqualFold(args[1], "IFEQ"):
		return errSyntax
	case t.key(args[0]).get() != args[2]:
		return int64(0)
	}
	return del(t, args[:1])
}

func expire(t *transaction, args []string, unit string) any {
	end, err := t.end(unit, args[1])
	if err != nil {
		return err
	}
	d := t.key(args[0])
	applies := d.exists()
	for _, option := range args[2:] {
		holds, known := map[string]bool{"NX": d.end == never, "XX": d.end != never, "GT": end > d.end, "LT": end < d.end}[strings.ToUpper(option)]
		if !known {
			return errorf("ERR Unsupported option %.128s", option)
		}
		applies = applies && holds
	}
	if !applies {
		return int64(0)
	}
	return d.put(content{d.value, end}, int64(1))
}

func persist(t *transaction, args []string) any {
	d := t.key(args[0])
	if !d.exists() {
		return int64(0)
	}
	return d.put(content{d.value, never}, oneIf(d.end != never))
}

func timeLeft(t *transaction, key string, unit micros) int64 {
	d := t.key(key)
	switch d.timed = true; d.end {
	case 0:
		return -2
	case never:
		return -1
	default:
		return int64((d.end - t.now + unit/2) / unit)
	}
}
