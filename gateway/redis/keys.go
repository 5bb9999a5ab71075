package redis

import (
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// noDeadline clears a connection's deadline.
var noDeadline time.Time

// Short names for the kinds of operations.
const (
	opGet      = wire.KeyOpKind_KEY_OP_KIND_GET
	opSet      = wire.KeyOpKind_KEY_OP_KIND_SET
	opDelete   = wire.KeyOpKind_KEY_OP_KIND_DELETE
	opExpire   = wire.KeyOpKind_KEY_OP_KIND_EXPIRE
	opDeleteIf = wire.KeyOpKind_KEY_OP_KIND_DELETE_IF
	opScan     = wire.KeyOpKind_KEY_OP_KIND_SCAN
	opExpect   = wire.KeyOpKind_KEY_OP_KIND_EXPECT
	opPublish  = wire.KeyOpKind_KEY_OP_KIND_PUBLISH
)

// parseInteger parses a number as Redis does: without a plus sign or leading zeros.
func parseInteger(b []byte) (int64, error) {
	n, err := strconv.ParseInt(string(b[:min(len(b), 32)]), 10, 64)
	if err != nil || strconv.FormatInt(n, 10) != string(b) {
		return 0, errNotInteger
	}
	return n, nil
}

// opTask returns a task with one operation.
func opTask(op *wire.KeyOp, reply func(*writer, *wire.KeyReply)) (*task, error) {
	return &task{ops: []*wire.KeyOp{op}, reply: func(w *writer, r []*wire.KeyReply) { w.writeResultOrError(r[0], reply) }}, nil
}

// writeResultOrError writes r with reply, or its error.
func (w *writer) writeResultOrError(r *wire.KeyReply, reply func(*writer, *wire.KeyReply)) {
	if err := errorOf(r); err != nil {
		w.writeFailure(err)
		return
	}
	reply(w, r)
}

// errorOf returns the error reply for r, or nil if the operation succeeded.
func errorOf(r *wire.KeyReply) error {
	switch r.GetCode() {
	case wire.Code_OK:
		return nil
	case wire.Code_BAD_REQUEST:
		return [...]refusal{
			keyspace.WrongType:  "WRONGTYPE Operation against a key holding the wrong kind of value",
			keyspace.NotInteger: errNotInteger,
			keyspace.Overflow:   "ERR increment or decrement would overflow",
			keyspace.NotANumber: "ERR resulting score is not a number (NaN)",
		}[r.GetNumber()]
	case wire.Code_VALUE_TOO_LARGE:
		return errValueSize
	case wire.Code_BAD_KEY:
		return errKeySize
	case wire.Code_OVERLOADED:
		return errOverworked
	case wire.Code_UNKNOWN_METHOD:
		return unsupported{limitOther, "ERR this command runs when all nodes of the cluster have been upgraded"}
	}
	return unsupported{limitOther, "ERR " + r.GetCode().Label()}
}

func writeNumber(w *writer, r *wire.KeyReply) { w.writeInteger(r.GetNumber()) }

func writeValue(w *writer, r *wire.KeyReply) {
	if r.GetNone() {
		w.writeNull()
		return
	}
	w.writeBulk(r.GetValue())
}

func writeOKOrNull(w *writer, r *wire.KeyReply) {
	if r.GetNone() {
		w.writeNull()
		return
	}
	w.writeOK()
}

func handleGet(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: opGet, Key: a[1]}, writeValue)
}

// lengthHandler returns the handler of a command that replies with the length of a
// value of the given type.
func lengthHandler(kind string) func(*conn, [][]byte) (*task, error) {
	args := [][]byte{[]byte(kind)}
	return func(_ *conn, a [][]byte) (*task, error) {
		return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_LENGTH, Key: a[1], Args: args}, writeNumber)
	}
}

func handleAppend(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_APPEND, Key: a[1], Args: a[2:3]}, writeNumber)
}

// handleGetRange handles GETRANGE key start end. Both offsets are inclusive, and negative offsets
// count from the end.
func handleGetRange(_ *conn, a [][]byte) (*task, error) {
	start, err := parseInteger(a[2])
	if err != nil {
		return nil, err
	}
	end, err := parseInteger(a[3])
	if err != nil {
		return nil, err
	}
	return opTask(&wire.KeyOp{Kind: opGet, Key: a[1]}, func(w *writer, r *wire.KeyReply) {
		v := r.GetValue()
		place := func(n int64) int64 {
			if n < 0 {
				n += int64(len(v))
			}
			return max(n, 0)
		}
		first, last := place(start), min(place(end), int64(len(v))-1)
		if first > last || start < 0 && end < start { // -8 -9 is empty even if both are before the first byte
			w.writeBulk(nil)
			return
		}
		w.writeBulk(v[first : last+1])
	})
}

func handleMGet(c *conn, a [][]byte) (*task, error) {
	return c.perKeyTask(opGet, a[1:], func(w *writer, answers iter.Seq[*wire.KeyReply]) {
		before := len(w.b)
		w.writeArrayHeader(len(a) - 1)
		for one := range answers {
			switch one.GetCode() {
			case wire.Code_OK:
				writeValue(w, one)
			case wire.Code_BAD_REQUEST: // a key of another type counts as absent
				w.writeNull()
			default: // it is unknown whether the key exists
				w.b = w.b[:before]
				w.writeResultOrError(one, writeValue)
				return
			}
		}
	})
}

// sumPerKeyHandler returns a handler that runs an operation on each key and sums the replies.
func sumPerKeyHandler(kind wire.KeyOpKind) func(*conn, [][]byte) (*task, error) {
	return func(c *conn, a [][]byte) (*task, error) {
		return c.perKeyTask(kind, a[1:], func(w *writer, answers iter.Seq[*wire.KeyReply]) {
			sum := int64(0)
			for one := range answers {
				sum += one.GetNumber()
			}
			w.writeInteger(sum)
		})
	}
}

// keysAtOnceMax is how many keys a command reads or deletes in one step. Larger commands, as when a
// session store lists or clears all sessions, take several steps.
const keysAtOnceMax = 512

// perKeyTask returns a task with one operation for each key. It runs in steps, and
// keeps only one step's answers in memory.
func (c *conn) perKeyTask(kind wire.KeyOpKind, keys [][]byte, reply func(*writer, iter.Seq[*wire.KeyReply])) (*task, error) {
	switch {
	case slices.ContainsFunc(keys, func(k []byte) bool { return len(k) > wire.KeyBytesMax }):
		return nil, errKeySize
	case c.atomic && len(keys) > wire.EntryCommandsMax:
		return nil, errCommandSize
	}
	opsFor := func(keys [][]byte) []*wire.KeyOp {
		ops := make([]*wire.KeyOp, len(keys))
		for i, k := range keys {
			ops[i] = &wire.KeyOp{Kind: kind, Key: k}
		}
		return ops
	}
	if len(keys) <= keysAtOnceMax || c.atomic {
		return &task{ops: opsFor(keys), reply: func(w *writer, r []*wire.KeyReply) { reply(w, slices.Values(r)) }}, nil
	}
	return &task{run: func(c *conn, w *writer) (err error) {
		reply(w, func(yield func(*wire.KeyReply) bool) {
			for some := range slices.Chunk(keys, keysAtOnceMax) {
				var r []*wire.KeyReply
				r, err = c.runStepOps(opsFor(some))
				if err != nil || slices.ContainsFunc(r, func(one *wire.KeyReply) bool { return !yield(one) }) {
					return
				}
			}
		})
		return err
	}}, nil
}

func handleType(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_TYPE, Key: a[1]}, func(w *writer, r *wire.KeyReply) {
		if r.GetNone() {
			w.writeSimpleString("none")
			return
		}
		w.writeSimpleString(string(r.GetValue()))
	})
}

var setFlags = map[string]uint32{
	"nx":      keyspace.SetAbsent,
	"xx":      keyspace.SetPresent,
	"get":     keyspace.SetReturn,
	"keepttl": keyspace.SetKeepTTL,
}

// parseLifetime parses a lifetime at the start of options. ok is false if there is none, or if it
// conflicts with before.
func parseLifetime(options [][]byte, before lifetime) (l lifetime, ok bool) {
	option := strings.ToLower(string(options[0]))
	if len(options) < 2 || !slices.Contains([]string{"ex", "px", "exat", "pxat"}, option) ||
		before.option != "" && before.option != option {
		return l, false
	}
	return lifetime{option, options[1]}, true
}

// handleSet handles SET key value [NX | XX] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL].
func handleSet(_ *conn, a [][]byte) (*task, error) {
	op := &wire.KeyOp{Kind: opSet, Key: a[1], Args: a[2:3]}
	var life lifetime
	for i := 3; i < len(a); i++ {
		if flag := setFlags[strings.ToLower(string(a[i]))]; flag != 0 {
			op.Flags |= flag
			continue
		}
		var ok bool
		if life, ok = parseLifetime(a[i:], life); !ok {
			return nil, unknownOptionError("set", a[i], "ifeq", "ifne", "ifdeq", "ifdne")
		}
		i++
	}
	const both = keyspace.SetAbsent | keyspace.SetPresent
	if op.Flags&both == both || life.option != "" && op.Flags&keyspace.SetKeepTTL != 0 {
		return nil, errSyntax
	}
	if life.option != "" {
		if err := life.setInOp(op, a[0], true); err != nil {
			return nil, err
		}
	}
	if op.Flags&keyspace.SetReturn != 0 {
		return opTask(op, writeValue)
	}
	return opTask(op, writeOKOrNull)
}

func handleSetNX(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: opSet, Key: a[1], Args: a[2:3], Flags: keyspace.SetAbsent}, writeOneIfPresent)
}

func setexHandler(option string) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		op := &wire.KeyOp{Kind: opSet, Key: a[1], Args: a[3:4]}
		if err := (lifetime{option, a[2]}).setInOp(op, a[0], true); err != nil {
			return nil, err
		}
		return opTask(op, writeOKOrNull)
	}
}

// parseMSetOps returns an operation for each key and value of MSET or MSETNX.
func parseMSetOps(a [][]byte) (ops []*wire.KeyOp, err error) {
	switch {
	case len(a)%2 == 0:
		return nil, argumentCountError(a)
	case len(a)/2 > queuedMax:
		return nil, errCommandSize
	}
	for i := 1; i < len(a); i += 2 {
		if len(a[i]) == 0 { // the cluster would refuse only this key
			return nil, errKeySize
		}
		ops = append(ops, &wire.KeyOp{Kind: opSet, Key: a[i], Args: a[i+1 : i+2]})
	}
	return ops, nil
}

// handleMSet sets all keys atomically.
func handleMSet(_ *conn, a [][]byte) (*task, error) {
	ops, err := parseMSetOps(a)
	return &task{ops: ops, reply: func(w *writer, r []*wire.KeyReply) { w.writeResultOrError(r[0], writeOKOrNull) }}, err
}

// handleMSetNX sets the keys if none of them exists.
func handleMSetNX(_ *conn, a [][]byte) (*task, error) {
	ops, err := parseMSetOps(a)
	absent := make([]*wire.KeyOp, len(ops))
	for i, op := range ops {
		absent[i] = &wire.KeyOp{Kind: opExpect, Key: op.GetKey()}
	}
	// If any key exists, the last operation is skipped and its reply is None.
	return &task{
		ops:   keyspace.GuardedOps(absent, ops),
		reply: func(w *writer, r []*wire.KeyReply) { w.writeResultOrError(r[len(r)-1], writeOneIfPresent) },
	}, err
}

func handleGetSet(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: opSet, Key: a[1], Args: a[2:3], Flags: keyspace.SetReturn}, writeValue)
}

// twoOpTask returns a task that runs two operations atomically, and replies with the value of
// the first.
func twoOpTask(first, second *wire.KeyOp) (*task, error) {
	return &task{
		ops:   []*wire.KeyOp{first, second},
		reply: func(w *writer, r []*wire.KeyReply) { w.writeResultOrError(r[0], writeValue) },
	}, nil
}

// handleGetDel handles GETDEL as two operations: it replaces the string with an empty string,
// which returns the former value, and then deletes the key if it is empty. A key of another
// type fails the first operation and is kept.
func handleGetDel(_ *conn, a [][]byte) (*task, error) {
	return twoOpTask(
		&wire.KeyOp{Kind: opSet, Key: a[1], Args: [][]byte{{}}, Flags: keyspace.SetPresent | keyspace.SetReturn},
		&wire.KeyOp{Kind: opDeleteIf, Key: a[1], Args: [][]byte{{}}},
	)
}

// handleGetEx handles GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST].
func handleGetEx(_ *conn, a [][]byte) (*task, error) {
	get, expire := &wire.KeyOp{Kind: opGet, Key: a[1]}, &wire.KeyOp{Kind: opExpire, Key: a[1], Flags: keyspace.ExpireString}
	switch {
	case len(a) == 2:
		return opTask(get, writeValue)
	case len(a) == 3 && strings.EqualFold(string(a[2]), "persist"):
		return twoOpTask(get, expire)
	case len(a) != 4:
		return nil, errSyntax
	}
	life, ok := parseLifetime(a[2:], lifetime{})
	if !ok {
		return nil, errSyntax
	}
	if err := life.setInOp(expire, a[0], true); err != nil {
		return nil, err
	}
	return twoOpTask(get, expire)
}

func incrHandler(sign int64, given bool) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		by := int64(1)
		if given {
			var err error
			if by, err = parseInteger(a[2]); err != nil {
				return nil, err
			}
			if by == math.MinInt64 && sign < 0 {
				return nil, refusal("ERR decrement would overflow")
			}
		}
		return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_INCR, Key: a[1], Number: sign * by}, writeNumber)
	}
}

func handleRename(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_RENAME, Key: a[1], Args: a[2:3]}, func(w *writer, r *wire.KeyReply) {
		if r.GetNone() {
			w.writeError("ERR no such key")
			return
		}
		w.writeOK()
	})
}
