package redis

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"math"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/gateway/redis/internal/lua"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// scriptCall is one run of a script, or of a transaction with scripts.
type scriptCall struct {
	user        *user
	script      *script
	transaction func(*keyspace.Draft) (work int, err error) // if set, runs instead of script
	db          database
	resp3       bool
	keys, args  [][]byte
	placed      [][]byte // the keys' names in the cluster
	reply       []byte   // reply of the last attempt
	aborted     error    // replaces the reply if that attempt was taken back

	// The state of the running attempt:
	draft *keyspace.Draft
	work  int // gateway's work for the commands that the script has called; the draft counts their operations
}

// writeReply writes the script's reply to the client. It serves as task.reply.
func (s *scriptCall) writeReply(w *writer, _ []*wire.KeyReply) {
	switch {
	case s.aborted == nil:
		w.b = append(w.b, s.reply...)
	case s.transaction != nil:
		w.writeFailure(discardedBecause(s.aborted))
	default:
		w.writeFailure(s.aborted)
	}
}

// replyBytes returns the size of the reply; s may be nil.
func (s *scriptCall) replyBytes() int {
	if s == nil {
		return 0
	}
	return len(s.reply)
}

// workScript is the work of preparing a run, and workStep that of a step of the interpreter.
const workScript, workStep = 20_000, 50

// runAttempt runs the script or transaction on a private copy of its keys, sets the reply and returns the work. As in Redis,
// a script that fails keeps its earlier changes. One that is aborted for a reason that Redis does not have changes nothing.
func (s *scriptCall) runAttempt(d *keyspace.Draft) (work int) {
	d.Try(func() bool {
		s.reply = nil
		if s.transaction != nil {
			work, s.aborted = s.transaction(d)
		} else {
			work, s.aborted = s.runScript(d)
		}
		return s.aborted == nil
	})
	return work
}

// runScript sets the reply, or returns an unsupported error.
func (s *scriptCall) runScript(d *keyspace.Draft) (work int, aborted error) {
	defer func() {
		if p := recover(); p != nil {
			s.user.s.cfg.Log.Error("a script panicked", "panic", p, "stack", string(debug.Stack()))
			aborted = unsupported{lua.ReasonOther, "ERR the script failed in an unexpected way"}
		}
		s.draft = nil // the reply may have to wait for its client
	}()
	s.draft, s.work = d, 0
	w := &writer{resp3: s.resp3}
	v, used, err := s.script.Run(s.globals())
	switch raised, _ := errors.AsType[*lua.Error](err); {
	case raised == nil:
		aborted = w.writeLuaValue(v, 0)
	case raised.Reason != "":
		aborted = unsupported{raised.Reason, scriptErrorText(raised)}
	default:
		w.writeError(scriptErrorText(raised))
	}
	s.reply = w.b
	return workScript + used.Steps*workStep + used.Bytes + s.work + len(s.args)*workArgument + len(w.b)*workResultByte, aborted
}

func scriptErrorText(e *lua.Error) string {
	text := sanitizeLine([]byte(e.Error()))
	if e.IsReply() {
		return text
	}
	return "ERR " + strings.TrimPrefix(text, "ERR ")
}

// abortScript ends the running script.
func abortScript(u unsupported) { lua.Abort(cmp.Or(u.name, lua.ReasonOther), "%s", u.text) }

// workResultByte is the work that is charged for each byte of a script's result. A Lua value
// may take as few as four bytes there.
const workResultByte = 8

func (s *scriptCall) globals() map[string]lua.Value {
	list := func(args [][]byte) *lua.Table {
		values := make([]lua.Value, len(args))
		for i, a := range args {
			values[i] = string(a)
		}
		return lua.NewList(values...)
	}
	one := func(name string, f func(string) lua.Value) *lua.Func {
		return &lua.Func{Call: func(args []lua.Value) []lua.Value {
			text, ok := lua.ValueAt(args, 0).(string)
			if !ok || len(args) != 1 {
				lua.Abort(lua.ReasonOther, "redis.%s takes one string", name)
			}
			s.spendWork(2 * len(text))
			return []lua.Value{f(text)}
		}}
	}
	redis := lua.NewLibrary("redis", map[string]lua.Value{
		"call": &lua.Func{Call: func(args []lua.Value) []lua.Value {
			v := s.callRedisCommand(args)
			if t, ok := v.(*lua.Table); ok && t.Get("err") != nil {
				lua.Raise(t)
			}
			return []lua.Value{v}
		}},
		"pcall":              &lua.Func{Call: func(args []lua.Value) []lua.Value { return []lua.Value{s.callRedisCommand(args)} }},
		"status_reply":       one("status_reply", func(text string) lua.Value { return singleFieldTable("ok", text) }),
		"error_reply":        one("error_reply", luaErrorReply),
		"sha1hex":            &lua.Func{Call: s.sha1hex},
		"log":                &lua.Func{Call: luaLogNoOp},
		"replicate_commands": &lua.Func{Call: func([]lua.Value) []lua.Value { return []lua.Value{true} }},
		"LOG_DEBUG":          0.0, "LOG_VERBOSE": 1.0, "LOG_NOTICE": 2.0, "LOG_WARNING": 3.0,
	})
	return map[string]lua.Value{"redis": redis, "KEYS": list(s.keys), "ARGV": list(s.args)}
}

func (s *scriptCall) sha1hex(args []lua.Value) []lua.Value {
	if len(args) != 1 {
		lua.Fail("redis.sha1hex takes one argument")
	}
	text, _ := lua.ToString(args[0]) // Redis treats other values as the empty string
	s.spendWork(2 * len(text))
	return []lua.Value{scriptHash([]byte(text))}
}

// luaLogNoOp is redis.log, which writes nothing.
func luaLogNoOp(args []lua.Value) []lua.Value {
	if level, ok := lua.ValueAt(args, 0).(float64); !ok || level < 0 || level > 3 || len(args) < 2 {
		lua.Abort(lua.ReasonOther, "redis.log takes a level and a message")
	}
	return nil
}

// luaErrorReply is redis.error_reply. A text of one word has no code, and gets ERR.
func luaErrorReply(text string) lua.Value {
	if strings.Contains(text, "\x00") {
		lua.Abort(lua.ReasonOther, "redis.error_reply takes no zero bytes")
	}
	code, rest, ok := strings.Cut(strings.TrimPrefix(text, "-"), " ")
	if !ok {
		code, rest = "ERR", code
	}
	return singleFieldTable("err", code+" "+strings.Trim(rest, "\r\n"))
}

func singleFieldTable(field, text string) *lua.Table {
	t := &lua.Table{}
	t.Set(field, text)
	return t
}

// spendWork counts work of the commands that the script calls.
func (s *scriptCall) spendWork(work int) {
	if s.work += work; s.work > keyspace.WorkMax {
		abortScript(errOverworked)
	}
}

// keylessInScripts are the commands without a key that a script may call.
var keylessInScripts = []string{"ping", "echo", "time", "publish", "spublish"}

// neverInScripts are the commands that a script may not call in Redis either.
var neverInScripts = strings.Fields("multi exec discard watch unwatch eval evalsha subscribe psubscribe ssubscribe auth hello quit")

const notInScripts = "ERR This Redis command is not allowed from script"

// callRedisCommand runs a Redis command for a script. It returns an error as a table with
// the field err. An error that Redis would not return aborts the script.
func (s *scriptCall) callRedisCommand(values []lua.Value) lua.Value {
	s.spendWork(4*workCommand + len(s.placed)*10)
	t, err := s.parseCommand(values)
	if err != nil {
		if u, ok := errors.AsType[unsupported](err); ok {
			abortScript(u)
		}
		return singleFieldTable("err", err.Error())
	}
	replies := s.draft.RunOps(s.user.s.resolveDeadlines(t.ops))
	for _, r := range replies {
		if u, ok := errorOf(r).(unsupported); ok {
			abortScript(u)
		}
	}
	w := &writer{onUnsupported: abortScript}
	t.reply(w, replies)
	r, err := (&link{r: bufio.NewReaderSize(bytes.NewReader(w.b), 1<<10)}).readReply(0)
	if err != nil {
		lua.Abort(lua.ReasonOther, "%s", err)
	}
	return s.replyToLua(&r)
}

// parseCommand makes the task of a command that a script calls.
func (s *scriptCall) parseCommand(values []lua.Value) (*task, error) {
	args := make([][]byte, len(values))
	for i, v := range values {
		switch v := v.(type) {
		case string:
			args[i] = []byte(v)
		case float64:
			args[i] = []byte(formatArgument(v))
		default:
			return nil, refusal("ERR Lua redis lib command arguments must be strings or integers")
		}
		s.spendWork(workArgument + 2*len(args[i]))
	}
	if len(args) == 0 {
		return nil, refusal("ERR Please specify at least one argument for this redis lib call")
	}
	switch cmd := lookupCommand(args[0]); {
	case cmd == nil:
		return nil, unknownCommandError(args)
	case !cmd.acceptsArgCount(len(args)):
		return nil, refusal("ERR Wrong number of args calling Redis command from script")
	case slices.Contains(neverInScripts, cmd.name):
		return nil, refusal(notInScripts)
	case cmd.keys == none && !slices.Contains(keylessInScripts, cmd.name):
		return nil, unsupported{"command:" + cmd.name, notInScripts}
	default:
		t, err := (&conn{s: s.user.s, user: s.user, atomic: true, settings: settings{db: s.db}}).parseCommand(cmd, args)
		if err != nil {
			return nil, err
		}
		return t, s.checkAllowed(t)
	}
}

// formatArgument returns a number as Redis passes it to a command.
func formatArgument(n float64) string {
	if n != n {
		lua.Abort(lua.ReasonNumber, "the argument of a command is not a number (NaN)")
	}
	return formatScore(n)
}

// checkAllowed returns an error if the script may not run a task.
func (s *scriptCall) checkAllowed(t *task) error {
	for _, op := range t.ops {
		if isPublish(op) {
			if t.err != nil {
				return errNoChannel
			}
			continue
		}
		s.spendWork(len(s.placed) * 10)
		for _, key := range keysOf(op) {
			if t.err != nil || !slices.ContainsFunc(s.placed, func(k []byte) bool { return bytes.Equal(k, key) }) {
				return unsupported{luaUndeclaredKey, "ERR Script attempted to access a key that is not in KEYS"}
			}
		}
	}
	return nil
}

// replyToLua converts a reply to a Lua value.
func (s *scriptCall) replyToLua(r *reply) lua.Value {
	s.spendWork(200 + len(r.text))
	switch {
	case r.null:
		return false
	case r.kind == '+':
		return singleFieldTable("ok", string(r.text))
	case r.kind == '-':
		return singleFieldTable("err", string(r.text))
	case r.kind == ':':
		n, _ := strconv.ParseFloat(string(r.text), 64)
		return n
	case r.kind == '*':
		values := make([]lua.Value, len(r.items))
		for i := range r.items {
			values[i] = s.replyToLua(&r.items[i])
		}
		return lua.NewList(values...)
	}
	return string(r.text)
}

const (
	// scriptReplyMax bounds the size of a script's result, and scriptDepthMax its
	// nesting depth.
	scriptReplyMax = 4 << 20
	scriptDepthMax = 8
)

var errResultSize = unsupported{limitReplySize, "ERR the script's result is too large"}

// writeLuaValue writes the result of a script.
func (w *writer) writeLuaValue(v lua.Value, depth int) error {
	switch v := v.(type) {
	case string:
		w.writeBulkString(v)
	case float64:
		n := int64(math.MinInt64) // Redis's result for numbers out of range
		if -1<<63 <= v && v < 1<<63 {
			n = int64(v)
		}
		w.writeInteger(n)
	case *lua.Table:
		if err := w.writeLuaTable(v, depth); err != nil {
			return err
		}
	default:
		if v == true {
			w.writeInteger(1)
			break
		}
		w.writeNull()
	}
	if len(w.b) > scriptReplyMax {
		return errResultSize
	}
	return nil
}

func (w *writer) writeLuaTable(t *lua.Table, depth int) error {
	for _, line := range []struct {
		field string
		kind  byte
	}{{"err", '-'}, {"ok", '+'}} {
		if text, ok := t.Get(line.field).(string); ok {
			text, _, _ = strings.Cut(text, "\x00")
			w.writeLine(line.kind, sanitizeLine([]byte(text)))
			return nil
		}
	}
	for _, field := range []string{"double", "big_number", "verbatim_string", "map", "set"} {
		if t.Get(field) != nil {
			return unsupported{lua.ReasonOther, "ERR a result with the field " + field + " is not supported"}
		}
	}
	count := 0
	for t.Get(float64(count+1)) != nil {
		count++
	}
	w.writeArrayHeader(count)
	for i := range count {
		if depth == scriptDepthMax {
			return errResultSize
		}
		if err := w.writeLuaValue(t.Get(float64(i+1)), depth+1); err != nil {
			return err
		}
	}
	return nil
}
