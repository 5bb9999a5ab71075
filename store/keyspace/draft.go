package keyspace

import (
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// runRecord returns a key's packed record, from which NewDraft builds a copy of the key. The reply's number is the
// current log time. Its two items are the table's revision, and the revision of the key's last change.
func (e *eval) runRecord(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	reply := noneReply()
	if f.ok {
		reply = e.valueReply(f.row.rec)
	}
	reply.Number = int64(e.clock)
	reply.Items = []*wire.KeyReply{numberReply(int64(e.t.history.revision)), numberReply(int64(e.lastChangeRevision(op.GetKey(), f)))}
	return reply
}

// Draft is a private copy of some keys, for an optimistic transaction. A gateway runs operations on
// it, each of which may depend on earlier replies, and then commits them in one write. That write
// takes effect only if the keys have not changed meanwhile.
type Draft struct {
	eval    eval
	expects []*wire.KeyOp
	writes  []*wire.KeyOp
}

// ReadRecordOps returns operations that read the given keys with all their metadata. Pass their replies to NewDraft.
func ReadRecordOps(keys [][]byte) []*wire.KeyOp {
	ops := make([]*wire.KeyOp, len(keys))
	for i, key := range keys {
		ops[i] = &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_RECORD, Key: key}
	}
	return ops
}

// NewDraft builds a draft from the replies to ReadRecordOps. It reports false if they are malformed.
func NewDraft(keys [][]byte, records []*wire.KeyReply) (d *Draft, ok bool) {
	if len(records) != len(keys) {
		return nil, false
	}
	t := New()
	// A draft has no Redis budget. The limit is only half the maximum, so that it cannot overflow when a value shrinks.
	d = &Draft{eval: eval{t: t, spare: math.MaxInt64 / 2, meter: newMeter(WorkMax), draft: true}}
	for i, r := range records {
		if len(r.GetItems()) != 2 || !r.GetNone() && !t.loadRecord(string(keys[i]), string(r.GetValue())) {
			return nil, false
		}
		current, changed := r.GetItems()[0].GetNumber(), r.GetItems()[1].GetNumber()
		t.history.revision, t.history.latest[hashKey(keys[i])] = uint64(current), uint64(changed)
		d.expects = append(d.expects, UnchangedCondition(keys[i], &wire.KeyReply{None: r.GetNone(), Number: current}))
		d.eval.now = max(d.eval.now, uint64(r.GetNumber()))
	}
	d.eval.clock = d.eval.now
	t.recordsUndo = true
	return d, true
}

// loadRecord stores a key from its packed record (see item), replacing the key if it exists. It reports false if the
// record is malformed.
func (t *Table) loadRecord(key, rec string) bool {
	if len(rec) < atKey+len(key) || keyLength(rec) != len(key) || keyOf(rec) != key {
		return false
	}
	i := unpackItem(rec)
	if !i.initFieldCount() {
		return false
	}
	old, replaces := t.findRow([]byte(key))
	t.putItem(i, old, replaces)
	return true
}

// RunOps runs operations on the draft and returns the replies that the cluster would. Once the
// draft's total work exceeds WorkMax, RunOps refuses operations, and the draft must not be
// written; see ExceededWorkLimit.
func (d *Draft) RunOps(ops []*wire.KeyOp) []*wire.KeyReply {
	e := &d.eval
	e.write, e.returned = false, 0
	replies := e.runOps(ops).GetReplies()
	if len(ops) == 0 || replies[len(ops)-1].GetCode() != wire.Code_RETRY {
		return replies
	}
	e.write, e.returned = true, 0
	replies = e.runOps(ops).GetReplies()
	e.open = nil
	if slices.ContainsFunc(ops, func(op *wire.KeyOp) bool { return op.GetKind() != wire.KeyOpKind_KEY_OP_KIND_EXPECT }) {
		d.writes = append(d.writes, ops...)
	}
	return replies
}

// Try calls run. If run returns false, Try undoes the changes that run has made to the draft. Calls may be nested.
func (d *Draft) Try(run func() bool) {
	t := d.eval.t
	changes, removed, writes := len(t.undoLog), len(d.eval.removed), len(d.writes)
	if run() {
		return
	}
	t.recordsUndo = false
	t.undoChanges(t.undoLog[changes:])
	t.recordsUndo = true
	t.undoLog, d.eval.removed, d.writes = t.undoLog[:changes], d.eval.removed[:removed], d.writes[:writes]
}

// WorkUsed returns the CPU cost of the draft's operations so far, in units of about a nanosecond, up to WorkMax.
func (d *Draft) WorkUsed() uint64 { return min(d.eval.used, WorkMax) }

// ExceededWorkLimit reports whether the CPU cost of the draft's operations has exceeded WorkMax. The draft then refuses
// operations, and must not be written.
func (d *Draft) ExceededWorkLimit() bool { return d.eval.used > WorkMax }

// Len returns the number of operations so far that changed something.
func (d *Draft) Len() int { return len(d.writes) }

// Write returns the operations that apply the draft's changes, followed by the operations in
// more. They take effect only if the keys are unchanged; StripConditionReplies reports whether
// they were. It returns nil if there is nothing to write.
func (d *Draft) Write(more []*wire.KeyOp) []*wire.KeyOp {
	if len(d.writes)+len(more) == 0 {
		return nil
	}
	return GuardedOps(d.expects, slices.Concat(d.writes, more))
}

// StripConditionReplies takes the replies to the operations that Write has returned, and removes the leading replies,
// which belong to the checks that the keys are unchanged. If ok is false, a key had changed: the write had no effect,
// and the caller must retry with a new draft.
func (d *Draft) StripConditionReplies(replies []*wire.KeyReply) (changes []*wire.KeyReply, ok bool) {
	return replies[len(d.expects):], ConditionsHeld(replies[:len(d.expects)])
}
