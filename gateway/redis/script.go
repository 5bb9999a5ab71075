package redis

import (
	"bufio"
	"bytes"
	"crypto/sha1" //nolint:gosec // it names scripts, as Redis has it
	"encoding/hex"
	"fmt"
	"math"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/lua"
	"github.com/baton-cluster/baton/internal/wire"
)

// scripts are those that clients sent. They are named by the hashes of their texts.
type scripts struct {
	mu     sync.Mutex
	byHash map[string]*script
	bytes  int
	lanes  [16]scriptLane
}

// scriptsBytesMax bounds the remembered texts. When they are more, all are forgotten: clients
// then get NOSCRIPT, as after a restart of Redis, and send the text again.
const scriptsBytesMax = 2 << 20

type script struct {
	*lua.Script
	deleteIf bool // it is deleteIfScript
}

func scriptHash(text []byte) string {
	h := sha1.Sum(text) //nolint:gosec // see the import
	return hex.EncodeToString(h[:])
}

func (s *scripts) find(hash string) *script {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byHash[hash]
}

// add returns the script with a text, and its hash.
func (s *scripts) add(text []byte) (*script, string, error) {
	hash := scriptHash(text)
	if known := s.find(hash); known != nil {
		return known, hash, nil
	}
	parsed, err := lua.Parse(string(text))
	if err != nil {
		return nil, "", refusal("ERR Error compiling script (new function): " + clean([]byte(err.Error())))
	}
	added := &script{Script: parsed, deleteIf: normal(string(text)) == normal(deleteIfScript)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bytes += len(text); s.bytes > scriptsBytesMax || s.byHash == nil {
		s.byHash, s.bytes = map[string]*script{}, len(text)
	}
	s.byHash[hash] = added
	return added, hash, nil
}

// deleteIfScript is how most clients release a lock. It is known by its text, but for blanks
// and quotes, as the cluster has an operation that does the same in one step.
const deleteIfScript = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`

func normal(script string) string {
	return strings.ToLower(strings.NewReplacer(" ", "", "\n", "", "\t", "", "\r", "", ";", "", `"`, "", "'", "").Replace(script))
}

// scriptCommand is SCRIPT LOAD text, SCRIPT EXISTS hash… or SCRIPT FLUSH.
func scriptCommand(c *conn, a [][]byte) (*task, error) {
	s := &c.s.scripts
	switch sub := strings.ToLower(string(a[1])); {
	case sub == "load" && len(a) == 3:
		_, hash, err := s.add(a[2])
		if err != nil {
			return nil, err
		}
		return say(func(w *writer) { w.text(hash) })
	case sub == "exists" && len(a) > 2:
		return say(func(w *writer) {
			w.array(len(a) - 2)
			for _, hash := range a[2:] {
				known := int64(0)
				if s.find(strings.ToLower(string(hash))) != nil {
					known = 1
				}
				w.number(known)
			}
		})
	case sub == "flush":
		s.mu.Lock()
		defer s.mu.Unlock()
		s.byHash, s.bytes = nil, 0
		return sayOK()
	}
	return nil, refusef("ERR unknown subcommand or wrong number of arguments for '%s'. Try SCRIPT HELP.", clean(a[1]))
}

// eval is EVAL text keys key… argument…, or EVALSHA with the text's hash.
func eval(c *conn, a [][]byte) (*task, error) {
	count, err := integer(a[2])
	switch {
	case err != nil:
		return nil, err
	case count < 0:
		return nil, refusal("ERR Number of keys can't be negative")
	case count > int64(len(a)-3):
		return nil, refusal("ERR Number of keys can't be greater than number of args")
	}
	var s *script
	if strings.HasPrefix(strings.ToLower(string(a[0])), "evalsha") {
		if s = c.s.scripts.find(strings.ToLower(string(a[1]))); s == nil {
			return failed(refusal("NOSCRIPT No matching script. Please use EVAL.")), nil // the rest of a transaction runs
		}
	} else if s, _, err = c.s.scripts.add(a[1]); err != nil {
		return nil, err
	}
	keys, args := a[3:3+count], a[3+count:]
	if s.deleteIf && len(keys) == 1 && len(args) > 0 {
		return ask(&wire.KeyOp{Kind: opDeleteIf, Key: keys[0], Args: args[:1]}, number)
	}
	placed := c.db.names(keys)
	call := &scriptCall{s: c.s, script: s, lane: c.s.scripts.lane(placed), db: c.db, resp3: c.resp3, prefix: c.prefix, keys: keys, placed: placed, args: args}
	return &task{ops: keyspace.Records(keys), script: call, reply: func(w *writer, _ []*wire.KeyReply) { call.reply(w) }}, nil
}

// scriptCall is one run of a script, or of a transaction with scripts.
type scriptCall struct {
	s           *Server
	script      *script
	transaction func(*keyspace.Draft) // in place of script
	lane        *scriptLane
	db          database
	resp3       bool
	prefix      string // of the user
	keys, args  [][]byte
	placed      [][]byte // keys, as the cluster has them
	draft       *keyspace.Draft
	from, to    int // of the draft's writes
	taken       int // see take
	reply       func(*writer)
	keep        func(bytes int) bool // if set, counts the reply and reports whether there is room
	kept        int                  // what keep has counted
	done        func(*wire.KeyAnswer, error)
	until       time.Time // its client waits no longer
}

func (s *scriptCall) fail(text string) { s.reply = func(w *writer) { w.err(clean([]byte(text))) } }

// answer sets the reply to b, if there is room for it.
func (s *scriptCall) answer(b []byte) {
	more := len(b) - s.kept // than at the attempt before
	if s.kept = len(b); s.keep != nil && !s.keep(more) {
		s.fail(errResultSize)
		return
	}
	s.reply = func(w *writer) { w.b = append(w.b, b...) }
}

const errResultSize = "ERR the script's result is too large"

// refused makes the cluster's refusal of an operation the reply. It reports whether there is
// one.
func (s *scriptCall) refused(replies []*wire.KeyReply) bool {
	for _, r := range replies {
		if r.GetCode() != wire.Code_OK {
			s.reply = func(w *writer) { w.result(r, value) }
			return true
		}
	}
	return false
}

// try runs the script on a draft and sets the reply. As in Redis, a script that fails keeps
// what it did until then.
func (s *scriptCall) try(d *keyspace.Draft) {
	defer func() {
		s.draft = nil // the reply may have to wait for its client
		if p := recover(); p != nil {
			s.s.cfg.Log.Error("a script panicked", "panic", p, "stack", string(debug.Stack()))
			s.fail("ERR the script failed in an unexpected way")
		}
	}()
	s.draft, s.from, s.taken = d, d.Len(), 0
	if s.transaction != nil {
		s.transaction(d)
		s.to = d.Len()
		return
	}
	v, err := s.script.Run(s.globals())
	s.to = d.Len()
	switch w := (&writer{resp3: s.resp3}); {
	case err != nil:
		text := err.Error()
		if _, raised := err.(*lua.Error).Value.(*lua.Table); !raised { // else it has a code already
			text = "ERR " + text
		}
		w.err(clean([]byte(text)))
		s.answer(w.b)
	case !w.lua(v, 0):
		s.fail(errResultSize)
	default:
		s.answer(w.b)
	}
}

func (s *scriptCall) globals() map[string]lua.Value {
	list := func(args [][]byte) *lua.Table {
		values := make([]lua.Value, len(args))
		for i, a := range args {
			values[i] = string(a)
		}
		return lua.List(values...)
	}
	one := func(f func(string) lua.Value) *lua.Func {
		return &lua.Func{Call: func(args []lua.Value) []lua.Value {
			text := ""
			if len(args) > 0 {
				switch v := args[0].(type) { // Redis takes others for empty
				case string:
					text = v
				case float64:
					text = lua.FormatNumber(v)
				}
			}
			return []lua.Value{f(text)}
		}}
	}
	redis := &lua.Table{}
	for name, v := range map[string]lua.Value{
		"call": &lua.Func{Call: func(args []lua.Value) []lua.Value {
			v := s.call(args)
			if t, ok := v.(*lua.Table); ok && t.Get("err") != nil {
				panic(&lua.Error{Value: t})
			}
			return []lua.Value{v}
		}},
		"pcall":              &lua.Func{Call: func(args []lua.Value) []lua.Value { return []lua.Value{s.call(args)} }},
		"status_reply":       one(func(text string) lua.Value { return named("ok", text) }),
		"error_reply":        one(func(text string) lua.Value { return named("err", text) }),
		"sha1hex":            one(func(text string) lua.Value { return scriptHash([]byte(text)) }),
		"log":                one(func(string) lua.Value { return nil }),
		"replicate_commands": one(func(string) lua.Value { return true }),
		"LOG_DEBUG":          0.0, "LOG_VERBOSE": 1.0, "LOG_NOTICE": 2.0, "LOG_WARNING": 3.0,
	} {
		redis.Set(name, v)
	}
	return map[string]lua.Value{"redis": redis, "KEYS": list(s.keys), "ARGV": list(s.args)}
}

func named(field, text string) *lua.Table {
	t := &lua.Table{}
	t.Set(field, text)
	return t
}

// scriptBytesMax bounds what the commands that a script calls read, return and are given.
const scriptBytesMax = 32 << 20

func (s *scriptCall) take(n int) {
	if s.taken += n; s.taken > scriptBytesMax {
		lua.Raise("the commands of the script read or write too much")
	}
}

// keylessInScripts are the commands without a key that a script may call.
var keylessInScripts = []string{"ping", "echo", "time", "publish", "spublish"}

// call runs a command that a script calls. An error is a table with the field err.
func (s *scriptCall) call(values []lua.Value) lua.Value {
	args := make([][]byte, len(values))
	for i, v := range values {
		switch v := v.(type) {
		case string:
			s.take(len(v))
			args[i] = []byte(v)
		case float64:
			if n := int64(v); float64(n) == v && n != math.MaxInt64 {
				args[i] = strconv.AppendInt(nil, n, 10)
				break
			}
			args[i] = strconv.AppendFloat(nil, v, 'g', -1, 64)
		default:
			return named("err", "ERR Lua redis lib command arguments must be strings or integers")
		}
	}
	if len(args) == 0 {
		return named("err", "ERR Please specify at least one argument for this redis.call() call")
	}
	var t *task
	if name := strings.ToLower(string(args[0])); commands[name] == nil || commands[name].keys != none || slices.Contains(keylessInScripts, name) {
		t = s.s.task(&conn{s: s.s, authenticated: true}, args)
	}
	if t == nil || t.run != nil { // it concerns the connection, all keys or too many
		return named("err", "ERR This Redis command is not allowed from script")
	}
	var replies []*wire.KeyReply
	for _, op := range s.db.place(t.ops) {
		if err := s.permit(op); err != nil {
			return named("err", err.Error())
		}
		for _, key := range keysOf(op) {
			s.take(s.draft.Size(key))
		}
		r := s.draft.Do(op)
		replies = append(replies, r)
		if op.GetKind() == wire.KeyOpKind_KEY_OP_KIND_EXPECT && r.GetNone() {
			break
		}
	}
	w := &writer{}
	t.reply(w, replies)
	r, err := (&link{r: bufio.NewReaderSize(bytes.NewReader(w.b), 1<<10)}).read(0)
	if err != nil {
		return named("err", "ERR "+err.Error())
	}
	return s.value(&r)
}

// permit returns why the script may not run an operation.
func (s *scriptCall) permit(op *wire.KeyOp) error {
	if op.GetKind() == opPublish {
		if !bytes.HasPrefix(keysOf(op)[0], []byte(s.prefix)) {
			return errNoChannel
		}
		return nil
	}
	for _, key := range keysOf(op) {
		if !slices.ContainsFunc(s.placed, func(k []byte) bool { return bytes.Equal(k, key) }) {
			return refusal("ERR Script attempted to access a key that is not in KEYS")
		}
	}
	return nil
}

// value returns a reply as scripts see it.
func (s *scriptCall) value(r *reply) lua.Value {
	s.take(len(r.text))
	switch {
	case r.null:
		return false
	case r.kind == '+':
		return named("ok", string(r.text))
	case r.kind == '-':
		return named("err", string(r.text))
	case r.kind == ':':
		n, _ := strconv.ParseFloat(string(r.text), 64)
		return n
	case r.kind == '*':
		s.take(64 * len(r.items))
		values := make([]lua.Value, len(r.items))
		for i := range r.items {
			values[i] = s.value(&r.items[i])
		}
		return lua.List(values...)
	}
	return string(r.text)
}

const (
	// scriptReplyMax bounds what a script returns, scriptDepthMax how deeply it is nested.
	scriptReplyMax = 8 << 20
	scriptDepthMax = 8
)

// lua writes the result of a script. It reports false if that is too large.
func (w *writer) lua(v lua.Value, depth int) bool {
	switch v := v.(type) {
	case string:
		w.text(v)
	case float64:
		n := int64(math.MinInt64) // what Redis makes of numbers that are out of range
		if -1<<63 <= v && v < 1<<63 {
			n = int64(v)
		}
		w.number(n)
	case *lua.Table:
		if text := v.Get("err"); text != nil {
			w.err(clean([]byte(fmt.Sprint(text))))
			break
		}
		if text := v.Get("ok"); text != nil {
			w.simple(clean([]byte(fmt.Sprint(text))))
			break
		}
		count := 0
		for v.Get(float64(count+1)) != nil {
			count++
		}
		w.array(count)
		for i := range count {
			if depth == scriptDepthMax || !w.lua(v.Get(float64(i+1)), depth+1) {
				return false
			}
		}
	default:
		if v == true {
			w.number(1)
			break
		}
		w.null()
	}
	return len(w.b) <= scriptReplyMax
}
