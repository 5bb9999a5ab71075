package redis

import (
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/wire"
)

// noDeadline ends a deadline of a connection.
var noDeadline time.Time

// Names for the kinds of operations, as they are used here.
const (
	opGet      = wire.KeyOpKind_KEY_OP_KIND_GET
	opSet      = wire.KeyOpKind_KEY_OP_KIND_SET
	opDelete   = wire.KeyOpKind_KEY_OP_KIND_DELETE
	opExpire   = wire.KeyOpKind_KEY_OP_KIND_EXPIRE
	opDeleteIf = wire.KeyOpKind_KEY_OP_KIND_DELETE_IF
	opPublish  = wire.KeyOpKind_KEY_OP_KIND_PUBLISH
)

// integer parses a number as Redis does: without a plus sign or leading zeros.
func integer(b []byte) (int64, error) {
	n, err := strconv.ParseInt(string(b), 10, 64)
	if err != nil || strconv.FormatInt(n, 10) != string(b) {
		return 0, errNotInteger
	}
	return n, nil
}

// ask makes a task of one operation.
func ask(op *wire.KeyOp, reply func(*writer, *wire.KeyReply)) (*task, error) {
	return &task{ops: []*wire.KeyOp{op}, reply: func(w *writer, r []*wire.KeyReply) { w.result(r[0], reply) }}, nil
}

// result writes an answer, or why there is none.
func (w *writer) result(r *wire.KeyReply, reply func(*writer, *wire.KeyReply)) {
	switch r.GetCode() {
	case wire.Code_OK:
		reply(w, r)
	case wire.Code_BAD_REQUEST:
		w.err([...]string{
			keyspace.WrongType:  "WRONGTYPE Operation against a key holding the wrong kind of value",
			keyspace.NotInteger: string(errNotInteger),
			keyspace.Overflow:   "ERR increment or decrement would overflow",
			keyspace.NotANumber: "ERR resulting score is not a number (NaN)",
		}[r.GetNumber()])
	case wire.Code_VALUE_TOO_LARGE:
		w.err(string(errValueSize))
	case wire.Code_BAD_KEY:
		w.err(string(errKeySize))
	case wire.Code_BUDGET_EXCEEDED:
		w.err(errMemory)
	case wire.Code_UNKNOWN_METHOD:
		w.err("ERR this command runs when all nodes of the cluster have been upgraded")
	default:
		w.err("ERR " + r.GetCode().Label())
	}
}

func number(w *writer, r *wire.KeyReply) { w.number(r.GetNumber()) }

func value(w *writer, r *wire.KeyReply) {
	if r.GetNone() {
		w.null()
		return
	}
	w.bulk(r.GetValue())
}

func okOrNull(w *writer, r *wire.KeyReply) {
	if r.GetNone() {
		w.null()
		return
	}
	w.ok()
}

func get(_ *conn, a [][]byte) (*task, error) { return ask(&wire.KeyOp{Kind: opGet, Key: a[1]}, value) }

func strlen(_ *conn, a [][]byte) (*task, error) {
	return ask(&wire.KeyOp{Kind: opGet, Key: a[1]}, func(w *writer, r *wire.KeyReply) { w.number(int64(len(r.GetValue()))) })
}

func appendTo(_ *conn, a [][]byte) (*task, error) {
	return ask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_APPEND, Key: a[1], Args: a[2:3]}, number)
}

// getrange is GETRANGE key start end. Both places count, and negative ones count from the end.
func getrange(_ *conn, a [][]byte) (*task, error) {
	start, err := integer(a[2])
	if err != nil {
		return nil, err
	}
	end, err := integer(a[3])
	if err != nil {
		return nil, err
	}
	return ask(&wire.KeyOp{Kind: opGet, Key: a[1]}, func(w *writer, r *wire.KeyReply) {
		v := r.GetValue()
		place := func(n int64) int64 {
			if n < 0 {
				n += int64(len(v))
			}
			return max(n, 0)
		}
		first, last := place(start), min(place(end), int64(len(v))-1)
		if first > last || start < 0 && end < start { // -8 -9 is empty even if both are before the first byte
			w.bulk(nil)
			return
		}
		w.bulk(v[first : last+1])
	})
}

func mget(_ *conn, a [][]byte) (*task, error) {
	return perKey(opGet, a[1:], func(w *writer, answers iter.Seq[*wire.KeyReply]) {
		before := len(w.b)
		w.array(len(a) - 1)
		for one := range answers {
			switch one.GetCode() {
			case wire.Code_OK:
				value(w, one)
			case wire.Code_BAD_REQUEST: // another type is as good as absent
				w.null()
			default: // it is not known whether the key is there
				w.b = w.b[:before]
				w.result(one, value)
				return
			}
		}
	}), nil
}

// each runs one operation on each key and adds up the answers.
func each(kind wire.KeyOpKind) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		return perKey(kind, a[1:], func(w *writer, answers iter.Seq[*wire.KeyReply]) {
			sum := int64(0)
			for one := range answers {
				sum += one.GetNumber()
			}
			w.number(sum)
		}), nil
	}
}

// keysAtOnceMax is how many keys one command reads or deletes at one time. More, as when
// a session store lists or clears all sessions, go in several steps.
const keysAtOnceMax = 512

// perKey returns a task with one operation for each key. The answers of one step at a time are in
// memory.
func perKey(kind wire.KeyOpKind, keys [][]byte, reply func(*writer, iter.Seq[*wire.KeyReply])) *task {
	if slices.ContainsFunc(keys, func(k []byte) bool { return len(k) > wire.KeyBytesMax }) {
		return failed(errKeySize)
	}
	opsFor := func(keys [][]byte) []*wire.KeyOp {
		ops := make([]*wire.KeyOp, len(keys))
		for i, k := range keys {
			ops[i] = &wire.KeyOp{Kind: kind, Key: k}
		}
		return ops
	}
	if len(keys) <= keysAtOnceMax {
		return &task{ops: opsFor(keys), reply: func(w *writer, r []*wire.KeyReply) { reply(w, slices.Values(r)) }}
	}
	return &task{run: func(c *conn, w *writer) (err error) {
		reply(w, func(yield func(*wire.KeyReply) bool) {
			for some := range slices.Chunk(keys, keysAtOnceMax) {
				var r []*wire.KeyReply
				if r, err = c.do(opsFor(some)); err != nil || slices.ContainsFunc(r, func(one *wire.KeyReply) bool { return !yield(one) }) {
					return
				}
			}
		})
		return err
	}}
}

func typeOf(_ *conn, a [][]byte) (*task, error) {
	return ask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_TYPE, Key: a[1]}, func(w *writer, r *wire.KeyReply) {
		if r.GetNone() {
			w.simple("none")
			return
		}
		w.simple(string(r.GetValue()))
	})
}

// ttl answers in a unit of so many microseconds, rounded to the nearest.
func ttl(unit int64) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		return ask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_TTL, Key: a[1]}, func(w *writer, r *wire.KeyReply) {
			switch {
			case r.GetNone():
				w.number(-2)
			case r.GetNumber() < 0:
				w.number(-1)
			default:
				w.number((r.GetNumber() + unit/2) / unit)
			}
		})
	}
}

// lifetime turns a time as a client gives it into what is left, in microseconds. An
// absolute one is a point in time.
func (c *conn) lifetime(b []byte, unit int64, absolute bool, command string) (int64, error) {
	n, err := integer(b)
	if err != nil {
		return 0, err
	}
	if n > math.MaxInt64/unit/2 || n < math.MinInt64/unit/2 {
		return 0, refusef("ERR invalid expire time in '%s' command", command)
	}
	if absolute {
		return n*unit - c.s.cfg.Now().UnixMicro(), nil
	}
	return n * unit, nil
}

// set is SET key value [NX | XX] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL].
func set(c *conn, a [][]byte) (*task, error) {
	op := &wire.KeyOp{Kind: opSet, Key: a[1], Args: a[2:3]}
	timed := false
	for i := 3; i < len(a); i++ {
		option := strings.ToLower(string(a[i]))
		switch option {
		case "nx":
			op.Flags |= keyspace.SetAbsent
		case "xx":
			op.Flags |= keyspace.SetPresent
		case "get":
			op.Flags |= keyspace.SetReturn
		case "keepttl":
			op.Flags |= keyspace.SetKeepTTL
		case "ex", "px", "exat", "pxat":
			if i+1 == len(a) || timed {
				return nil, errSyntax
			}
			us, err := c.ttlOption(option, a[i+1], "set")
			if err != nil {
				return nil, err
			}
			timed, op.TtlUs = true, us
			i++
		default:
			return nil, errSyntax
		}
	}
	if op.Flags&3 == 3 || timed && op.Flags&keyspace.SetKeepTTL != 0 {
		return nil, errSyntax
	}
	reply := okOrNull
	if op.Flags&keyspace.SetReturn != 0 {
		reply = value
	}
	return ask(op, reply)
}

// ttlOption returns what is left by an option EX, PX, EXAT or PXAT, in microseconds. Of a
// time that is over one is left, which is as good as none.
func (c *conn) ttlOption(option string, b []byte, command string) (uint64, error) {
	unit, absolute := int64(1_000), strings.HasSuffix(option, "at")
	switch option {
	case "ex", "exat":
		unit = 1_000_000
	case "px", "pxat":
	default:
		return 0, errSyntax
	}
	us, err := c.lifetime(b, unit, absolute, command)
	if err != nil {
		return 0, err
	}
	if n, _ := integer(b); n <= 0 {
		return 0, refusef("ERR invalid expire time in '%s' command", command)
	}
	return uint64(max(us, 1)), nil
}

func setnx(_ *conn, a [][]byte) (*task, error) {
	return ask(&wire.KeyOp{Kind: opSet, Key: a[1], Args: a[2:3], Flags: keyspace.SetAbsent}, present)
}

func setex(unit int64) func(*conn, [][]byte) (*task, error) {
	return func(c *conn, a [][]byte) (*task, error) {
		command := strings.ToLower(string(a[0]))
		us, err := c.lifetime(a[2], unit, false, command)
		if err != nil {
			return nil, err
		}
		if us <= 0 {
			return nil, refusef("ERR invalid expire time in '%s' command", command)
		}
		return ask(&wire.KeyOp{Kind: opSet, Key: a[1], Args: a[3:4], TtlUs: uint64(us)}, okOrNull)
	}
}

// mset sets all keys at one time.
func mset(_ *conn, a [][]byte) (*task, error) {
	if len(a)%2 == 0 {
		return nil, refusal("ERR wrong number of arguments for 'mset' command")
	}
	t := &task{reply: func(w *writer, r []*wire.KeyReply) {
		for _, one := range r {
			if one.GetCode() != wire.Code_OK {
				w.result(one, okOrNull)
				return
			}
		}
		w.ok()
	}}
	for i := 1; i < len(a); i += 2 {
		t.ops = append(t.ops, &wire.KeyOp{Kind: opSet, Key: a[i], Args: a[i+1 : i+2]})
	}
	if len(t.ops) > queuedMax {
		return nil, errCommandSize
	}
	return t, nil
}

// msetnx sets keys if none of them is there. Locks use it: those of redislock, for example, in a
// script.
func msetnx(c *conn, a [][]byte) (*task, error) {
	switch {
	case len(a)%2 == 0:
		return nil, refusal("ERR wrong number of arguments for 'msetnx' command")
	case len(a) == 3:
		return setnx(c, a)
	case c.Conn != nil: // before all nodes have been upgraded, the cluster would ignore EXPECT
		return nil, refusal("ERR MSETNX of several keys runs in scripts only")
	}
	t := &task{}
	for i := 1; i < len(a); i += 2 {
		t.ops = append(t.ops, &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_EXPECT, Key: a[i]})
	}
	for i := 1; i < len(a); i += 2 {
		t.ops = append(t.ops, &wire.KeyOp{Kind: opSet, Key: a[i], Args: a[i+1 : i+2]})
	}
	count := len(t.ops)
	t.reply = func(w *writer, r []*wire.KeyReply) {
		if len(r) < count { // a key is there
			w.number(0)
			return
		}
		w.number(1)
	}
	return t, nil
}

func getset(_ *conn, a [][]byte) (*task, error) {
	return ask(&wire.KeyOp{Kind: opSet, Key: a[1], Args: a[2:3], Flags: keyspace.SetReturn}, value)
}

// two makes a task of two operations, of which the first has the reply.
func two(first, second *wire.KeyOp) (*task, error) {
	return &task{ops: []*wire.KeyOp{first, second}, reply: func(w *writer, r []*wire.KeyReply) { w.result(r[0], value) }}, nil
}

// getdel empties a string and deletes what is empty: a hash, for which the reply is an
// error, stays.
func getdel(_ *conn, a [][]byte) (*task, error) {
	return two(
		&wire.KeyOp{Kind: opSet, Key: a[1], Args: [][]byte{{}}, Flags: keyspace.SetPresent | keyspace.SetReturn},
		&wire.KeyOp{Kind: opDeleteIf, Key: a[1], Args: [][]byte{{}}},
	)
}

// getex is GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST].
func getex(c *conn, a [][]byte) (*task, error) {
	get, expire := &wire.KeyOp{Kind: opGet, Key: a[1]}, &wire.KeyOp{Kind: opExpire, Key: a[1], Flags: keyspace.ExpireString}
	switch {
	case len(a) == 2:
		return ask(get, value)
	case len(a) == 3 && strings.EqualFold(string(a[2]), "persist"):
		return two(get, expire)
	case len(a) != 4:
		return nil, errSyntax
	}
	us, err := c.ttlOption(strings.ToLower(string(a[2])), a[3], "getex")
	expire.TtlUs = us
	if err != nil {
		return nil, err
	}
	return two(get, expire)
}

// expire is EXPIRE and its like. A TTL that has ended deletes the key.
func expire(unit int64, absolute bool) func(*conn, [][]byte) (*task, error) {
	return func(c *conn, a [][]byte) (*task, error) {
		us, err := c.lifetime(a[2], unit, absolute, strings.ToLower(string(a[0])))
		if err != nil {
			return nil, err
		}
		op := &wire.KeyOp{Kind: opExpire, Key: a[1], TtlUs: uint64(max(us, 1))}
		for _, option := range a[3:] {
			flag := map[string]uint32{
				"nx": keyspace.ExpireNone, "xx": keyspace.ExpireSome, "gt": keyspace.ExpireLater, "lt": keyspace.ExpireEarlier,
			}[strings.ToLower(string(option))]
			if flag == 0 {
				return nil, refusef("ERR Unsupported option %s", clean(option))
			}
			op.Flags |= flag
		}
		if us <= 0 && op.GetFlags() == 0 {
			op = &wire.KeyOp{Kind: opDelete, Key: a[1]}
		}
		return ask(op, number)
	}
}

func persist(_ *conn, a [][]byte) (*task, error) {
	return ask(&wire.KeyOp{Kind: opExpire, Key: a[1]}, number)
}

func incr(sign int64, given bool) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		by := int64(1)
		if given {
			var err error
			if by, err = integer(a[2]); err != nil || by == math.MinInt64 {
				return nil, errNotInteger
			}
		}
		return ask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_INCR, Key: a[1], Number: sign * by}, number)
	}
}

func rename(_ *conn, a [][]byte) (*task, error) {
	return ask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_RENAME, Key: a[1], Args: a[2:3]}, func(w *writer, r *wire.KeyReply) {
		if r.GetNone() {
			w.err("ERR no such key")
			return
		}
		w.ok()
	})
}

func dbsize(*conn, [][]byte) (*task, error) {
	return ask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_COUNT}, number)
}

func flush(*conn, [][]byte) (*task, error) {
	return ask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_FLUSH}, okOrNull)
}

// batonQuery and batonWrite are what an agent sends: operations as they are, and writes
// with their numbers, so that it may send them again to another node.
func batonQuery(_ *conn, a [][]byte) (*task, error) {
	q := &wire.KeyQuery{}
	if proto.Unmarshal(a[1], q) != nil {
		return nil, errSyntax
	}
	return fromAgent(&task{ops: q.GetOps()}, q.GetOps())
}

func batonWrite(c *conn, a [][]byte) (*task, error) {
	w := &wire.KeyWrite{}
	// The log refuses fields that are unknown, and all commands that come with them go one by one.
	if (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(a[1], w) != nil {
		return nil, errSyntax
	}
	if w.User = nil; w.GetSeq() == 0 {
		w.User = []byte(c.prefix)
	}
	return fromAgent(&task{raw: w}, w.GetOps())
}

// fromAgent completes a task with an agent's operations, which are bounded as those of clients.
func fromAgent(t *task, ops []*wire.KeyOp) (*task, error) {
	if (&task{ops: ops}).checkSize() != nil {
		return nil, refusal(agentError + wire.Code_FRAME_TOO_LARGE.Label())
	}
	t.agent, t.reply = true, answer
	return t, nil
}

func answer(w *writer, r []*wire.KeyReply) {
	b, err := proto.Marshal(&wire.KeyAnswer{Replies: r})
	if err != nil {
		w.err("ERR " + err.Error())
		return
	}
	w.bulk(b)
}
