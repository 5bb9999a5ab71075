package keyspace

import (
	"math"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// Flags of SET and EXPIRE; see wire.KeyOp.
const (
	SetAbsent  = 1 // only if the key does not exist
	SetPresent = 2 // only if it exists
	SetKeepTTL = 4
	SetReturn  = 8 // return the former value

	ExpireNone    = 1  // only if the key has no TTL
	ExpireSome    = 2  // only if the key has a TTL
	ExpireLater   = 4  // only if the new expiry is later
	ExpireEarlier = 8  // only if the new expiry is earlier
	ExpireString  = 16 // only if the key holds a string
)

// Reasons in the number of a KeyReply whose code is BAD_REQUEST.
const (
	WrongType = iota
	NotInteger
	Overflow
	NotANumber
)

// eval runs operations on a table. In a query (write is false) an operation that
// would change something is answered with RETRY: it has to go through the log.
type eval struct {
	t *Table
	// now is the log time that decides whether a key has expired: that of the last
	// applied entry, on which all replicas agree.
	now uint64
	// clock is the log time that the leader would give an entry at this moment. Remaining TTLs are
	// computed from it.
	clock uint64
	// write is set if the operations come from the log, and may change the table.
	write bool
	// spare is the number of bytes by which the keys may still grow within the Redis budget.
	spare int64
	// ended is set if an operation has read a key whose TTL ends after now, but no later than clock. The answer of a
	// query would then be stale, so Query returns nil.
	ended bool
	meter
	// removed has the hashes of the keys that the write has removed, and flushed is set once it has
	// removed all keys.
	removed []uint64
	flushed bool
	draft   bool  // the table is a Draft's private copy
	open    *edit // buffered changes to one collection; nil if there are none
	// finders caches, by key, the lookup structures of the last few hashes, sets and lists that were read.
	finders map[string]*finder
}

// Query runs read-only operations. clock is the current log time, and now is the time of the last
// applied entry. Query returns nil if a key that it read expired between the two, because only a new
// log entry can remove the key on all replicas.
func (t *Table) Query(q *wire.KeyQuery, now, clock uint64) *wire.KeyAnswer {
	e := eval{t: t, now: now, clock: max(now, clock), meter: newMeter(q.GetWorkMax())}
	a := e.runOps(q.GetOps())
	if e.ended {
		return nil
	}
	return a
}

// Get is a fast path for GET: it returns the value of a string key without copying it. now and clock are the times that
// Query takes. It returns false if the key is missing, has another type or has just expired, and the caller must then
// use Query.
func (t *Table) Get(key []byte, now, clock uint64) (value string, ok bool) {
	e := eval{t: t, now: now, clock: max(now, clock)}
	f := e.findKey(key)
	return f.value, f.ok && f.kind == kindString && !e.ended
}

// runOps runs the operations in order, and returns a reply for each. If they exceed the work limit, all replies are
// OVERLOADED, and the caller must undo the changes that were already made.
func (e *eval) runOps(ops []*wire.KeyOp) *wire.KeyAnswer {
	replies := make([]*wire.KeyReply, 0, len(ops))
	finished := e.runWithinWorkLimit(func() {
		for len(replies) < len(ops) {
			op := ops[len(replies)]
			r := e.runOp(op)
			replies = append(replies, r)
			for range min(countSkipped(op, r), len(ops)-len(replies)) {
				replies = append(replies, r)
			}
		}
		e.finishEdit()
	})
	if !finished {
		return e.refuseAll(ops, wire.Code_OVERLOADED)
	}
	return &wire.KeyAnswer{Replies: replies, Work: e.used}
}

// countSkipped returns how many of the following operations must be skipped, given the reply r to op. A failed EXPECT
// skips the operations that it guards, and RETRY skips all. The skipped operations get the same reply.
func countSkipped(op *wire.KeyOp, r *wire.KeyReply) int {
	switch {
	case r.GetCode() == wire.Code_RETRY: // the query is retried as a write, which runs all operations
		return math.MaxInt
	case op.GetKind() == wire.KeyOpKind_KEY_OP_KIND_EXPECT && r.GetNone():
		return int(op.GetSkip())
	}
	return 0
}

// operations maps each kind of operation to the function that runs it.
var operations = map[wire.KeyOpKind]func(*eval, *wire.KeyOp) *wire.KeyReply{
	wire.KeyOpKind_KEY_OP_KIND_GET:       (*eval).runGet,
	wire.KeyOpKind_KEY_OP_KIND_EXISTS:    (*eval).runExists,
	wire.KeyOpKind_KEY_OP_KIND_TTL:       (*eval).runTTL,
	wire.KeyOpKind_KEY_OP_KIND_SCAN:      (*eval).runScan,
	wire.KeyOpKind_KEY_OP_KIND_COUNT:     (*eval).runCount,
	wire.KeyOpKind_KEY_OP_KIND_HGET:      (*eval).runHGet,
	wire.KeyOpKind_KEY_OP_KIND_HGETALL:   (*eval).runHGetAll,
	wire.KeyOpKind_KEY_OP_KIND_TYPE:      (*eval).runType,
	wire.KeyOpKind_KEY_OP_KIND_RECORD:    (*eval).runRecord,
	wire.KeyOpKind_KEY_OP_KIND_EXPECT:    (*eval).runExpect,
	wire.KeyOpKind_KEY_OP_KIND_SISMEMBER: (*eval).runSIsMember,
	wire.KeyOpKind_KEY_OP_KIND_SMEMBERS:  (*eval).runSMembers,
	wire.KeyOpKind_KEY_OP_KIND_LRANGE:    (*eval).runLRange,
	wire.KeyOpKind_KEY_OP_KIND_ZRANGE:    (*eval).runZRange,
	wire.KeyOpKind_KEY_OP_KIND_ZSCORE:    (*eval).runZScore,
	wire.KeyOpKind_KEY_OP_KIND_ZRANK:     (*eval).runZRank,
	wire.KeyOpKind_KEY_OP_KIND_SET:       (*eval).runSet,
	wire.KeyOpKind_KEY_OP_KIND_DELETE:    (*eval).runDel,
	wire.KeyOpKind_KEY_OP_KIND_EXPIRE:    (*eval).runExpire,
	wire.KeyOpKind_KEY_OP_KIND_DELETE_IF: (*eval).runDeleteIf,
	wire.KeyOpKind_KEY_OP_KIND_INCR:      (*eval).runIncr,
	wire.KeyOpKind_KEY_OP_KIND_HSET:      (*eval).runHSet,
	wire.KeyOpKind_KEY_OP_KIND_HDEL:      (*eval).runHDel,
	wire.KeyOpKind_KEY_OP_KIND_RENAME:    (*eval).runRename,
	wire.KeyOpKind_KEY_OP_KIND_FLUSH:     (*eval).runFlush,
	wire.KeyOpKind_KEY_OP_KIND_HINCR:     (*eval).runHIncr,
	wire.KeyOpKind_KEY_OP_KIND_SADD:      (*eval).runSAdd,
	wire.KeyOpKind_KEY_OP_KIND_SREM:      (*eval).runSRem,
	wire.KeyOpKind_KEY_OP_KIND_SPOP:      (*eval).runSPop,
	wire.KeyOpKind_KEY_OP_KIND_LPUSH:     (*eval).runLPush,
	wire.KeyOpKind_KEY_OP_KIND_LCUT:      (*eval).runLCut,
	wire.KeyOpKind_KEY_OP_KIND_LREM:      (*eval).runLRem,
	wire.KeyOpKind_KEY_OP_KIND_ZADD:      (*eval).runZAdd,
	wire.KeyOpKind_KEY_OP_KIND_ZREM:      (*eval).runZRem,
	wire.KeyOpKind_KEY_OP_KIND_ZCUT:      (*eval).runZCut,
	wire.KeyOpKind_KEY_OP_KIND_APPEND:    (*eval).runAppend,
	wire.KeyOpKind_KEY_OP_KIND_PUBLISH:   (*eval).runPublish,
	wire.KeyOpKind_KEY_OP_KIND_LENGTH:    (*eval).runLength,
	wire.KeyOpKind_KEY_OP_KIND_WATCH:     (*eval).runWatch,
}

func (e *eval) runOp(op *wire.KeyOp) *wire.KeyReply {
	e.spendWork(workOp + len(op.GetArgs())*workArgument)
	if f := operations[op.GetKind()]; f != nil {
		return f(e, op)
	}
	return &wire.KeyReply{Code: wire.Code_UNKNOWN_METHOD}
}

func refusalReply(c wire.Code) *wire.KeyReply { return &wire.KeyReply{Code: c} }
func numberReply(n int64) *wire.KeyReply      { return &wire.KeyReply{Number: n} }
func noneReply() *wire.KeyReply               { return &wire.KeyReply{None: true} }
func badRequestReply(why int64) *wire.KeyReply {
	return &wire.KeyReply{Code: wire.Code_BAD_REQUEST, Number: why}
}

// needsWriteReply returns the reply to an operation in a query that would change the table.
func needsWriteReply() *wire.KeyReply { return refusalReply(wire.Code_RETRY) }

// found is the result of a key lookup. ok is set if the key exists and has not expired.
// replaces is set if the key has a row, expired or not, that storeItem must replace.
type found struct {
	item
	row      row
	ok       bool
	replaces bool
}

func (e *eval) findKey(key []byte) found {
	e.finishEdit()
	r, ok := e.t.findRow(key)
	if !ok {
		return found{}
	}
	f := found{item: unpackItem(r.rec), row: r, ok: true, replaces: true}
	if f.expires != 0 && f.expires <= e.now {
		return found{row: r, replaces: true}
	}
	e.ended = e.ended || f.expires != 0 && f.expires <= e.clock
	return f
}

// storeWithinLimits stores the item i, and replaces the row that the lookup f has found, if any. If the item would
// exceed a size limit, the Redis budget or a quota, it stores nothing and returns the error code.
func (e *eval) storeWithinLimits(i item, f found) wire.Code {
	if code := checkSize([]byte(i.key), len(i.value)); code != wire.Code_OK {
		return code
	}
	grown := int64(atKey + len(i.key) + len(i.value) + overhead)
	if f.replaces {
		grown -= int64(chargedBytesOf(f.row.rec))
	}
	if grown > 0 && (grown > e.spare || e.t.wouldExceedQuota(i.key, grown)) {
		return wire.Code_BUDGET_EXCEEDED
	}
	e.spare -= grown
	e.storeItem(i, f)
	return wire.Code_OK
}

// storeItem stores the item i without checking limits, and replaces the row that the lookup f has found, if any. It
// stamps the item with the revision that the running write will have.
func (e *eval) storeItem(i item, f found) {
	e.spendWork(workOp + len(i.value) + len(f.row.rec)/hashedPerWork)
	i.revision, i.flags = e.t.history.revision+1, i.flags&^flagWatched
	e.t.putItem(i, f.row, f.replaces)
}

// hashedPerWork is the number of bytes that can be hashed in one unit of work, which is about a nanosecond.
const hashedPerWork = 8

func (e *eval) deleteRow(r row) {
	e.spendWork(workOp + len(r.rec)/hashedPerWork)
	e.t.removeRow(r)
	e.removed = append(e.removed, r.hash)
}

// valueReply returns a reply with a copy of s.
func (e *eval) valueReply(s string) *wire.KeyReply {
	e.spendReply(1, len(s))
	return &wire.KeyReply{Value: []byte(s)}
}

func (e *eval) runGet(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	switch {
	case !f.ok:
		return noneReply()
	case f.kind != kindString:
		return badRequestReply(WrongType)
	}
	return e.valueReply(f.value)
}

func (e *eval) runExists(op *wire.KeyOp) *wire.KeyReply {
	if e.findKey(op.GetKey()).ok {
		return numberReply(1)
	}
	return numberReply(0)
}

// runType returns Redis's name for the key's type.
func (e *eval) runType(op *wire.KeyOp) *wire.KeyReply {
	if f := e.findKey(op.GetKey()); f.ok {
		return e.valueReply(kindNames[f.kind])
	}
	return noneReply()
}

// runLength returns the length of a string, or the number of elements of a hash, set, list or sorted set. The
// operation's argument names the expected type.
func (e *eval) runLength(op *wire.KeyOp) *wire.KeyReply {
	if d := e.open; d != nil && d.key == string(op.GetKey()) && kindNames[d.kind] == string(firstArg(op)) {
		return numberReply(int64(d.fields))
	}
	switch f := e.findKey(op.GetKey()); {
	case f.ok && kindNames[f.kind] != string(firstArg(op)):
		return badRequestReply(WrongType)
	case f.kind == kindString:
		return numberReply(int64(len(f.value)))
	default:
		return numberReply(int64(f.count))
	}
}

// firstArg returns the first argument, nil if there is none.
func firstArg(op *wire.KeyOp) []byte {
	if len(op.GetArgs()) > 0 {
		return op.GetArgs()[0]
	}
	return nil
}

func (e *eval) runSet(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	reply := &wire.KeyReply{}
	if op.GetFlags()&SetReturn != 0 {
		reply = noneReply()
		if f.ok && f.kind != kindString {
			return badRequestReply(WrongType)
		}
		if f.ok {
			reply = e.valueReply(f.value)
		}
	}
	failsNX := op.GetFlags()&SetAbsent != 0 && f.ok
	failsXX := op.GetFlags()&SetPresent != 0 && !f.ok
	if failsNX || failsXX {
		if op.GetFlags()&SetReturn != 0 {
			return reply
		}
		return noneReply()
	}
	same := f.ok && f.kind == kindString && f.value == string(firstArg(op))
	staysPersistent := f.expires == 0 && op.GetTtlUs() == 0 && !deadlinePassed(op)
	keepsExpiry := op.GetFlags()&SetKeepTTL != 0 || staysPersistent
	switch {
	case same && keepsExpiry && e.mayOmitWrite(&f.item):
		return reply
	case same && e.canMergeRefresh(&f.item, op):
		return reply
	case !e.write:
		return needsWriteReply()
	case deadlinePassed(op):
		e.runDel(op)
		return reply
	}
	i := item{kind: kindString, key: string(op.GetKey()), value: string(firstArg(op)), expires: f.expires, ttl: f.ttl, flags: f.flags}
	if op.GetFlags()&SetKeepTTL == 0 {
		e.setExpiry(&i, op, same && f.isRefresh(op))
	}
	if code := e.storeWithinLimits(i, f); code != wire.Code_OK {
		return refusalReply(code)
	}
	return reply
}

func (e *eval) runDel(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	switch {
	case !f.ok:
		return numberReply(0)
	case !e.write:
		return needsWriteReply()
	}
	e.deleteRow(f.row)
	e.t.emitEvent(Event{Kind: Deleted, Key: strings.Clone(f.key)})
	return numberReply(1)
}

func (e *eval) runDeleteIf(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	switch {
	case f.ok && f.kind != kindString:
		return badRequestReply(WrongType)
	case !f.ok || f.value != string(firstArg(op)):
		return numberReply(0)
	}
	return e.runDel(op)
}

// runAppend appends to a string and returns its new length.
func (e *eval) runAppend(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	switch {
	case f.ok && f.kind != kindString:
		return badRequestReply(WrongType)
	case !e.write:
		return needsWriteReply()
	}
	e.spendWork(len(f.value))
	i := f.item
	i.kind, i.key, i.value = kindString, string(op.GetKey()), i.value+string(firstArg(op))
	if code := e.storeWithinLimits(i, f); code != wire.Code_OK {
		return refusalReply(code)
	}
	return numberReply(int64(len(i.value)))
}

func (e *eval) runIncr(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	i := f.item
	switch {
	case f.ok && f.kind != kindString:
		return badRequestReply(WrongType)
	case !f.ok:
		i = item{kind: kindString, key: string(op.GetKey()), value: "0"}
	}
	sum, refused := addToIntegerString(i.value, op.GetNumber())
	switch {
	case refused != nil:
		return refused
	case !e.write:
		return needsWriteReply()
	}
	i.value = strconv.FormatInt(sum, 10)
	if code := e.storeWithinLimits(i, f); code != wire.Code_OK {
		return refusalReply(code)
	}
	return numberReply(sum)
}

// addToIntegerString parses value as an integer and adds by, or returns an error reply.
func addToIntegerString(value string, by int64) (sum int64, refused *wire.KeyReply) {
	n, err := strconv.ParseInt(value[:min(len(value), 32)], 10, 64) // truncated, because a parse error would copy the whole value
	if err != nil || strconv.FormatInt(n, 10) != value {
		return 0, badRequestReply(NotInteger)
	}
	if sum = n + by; (sum > n) != (by > 0) && by != 0 {
		return 0, badRequestReply(Overflow)
	}
	return sum, nil
}

func (e *eval) runRename(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	switch {
	case !f.ok:
		return noneReply()
	case string(op.GetKey()) == string(firstArg(op)):
		return numberReply(1)
	case !e.write:
		return needsWriteReply()
	}
	i := f.item
	i.key = string(firstArg(op))
	if code := e.storeWithinLimits(i, e.findKey(firstArg(op))); code != wire.Code_OK {
		return refusalReply(code)
	}
	e.deleteRow(f.row)
	return numberReply(1)
}
