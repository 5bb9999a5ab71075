package worker

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The log decides whether a call with an idempotency key takes effect (I1). The owner looks the key up
// first, so that the handler of a repeat does not run. The local state machine may lag, so the owner
// also searches the running batch, and the records that it has committed recently. If the state machine
// stays further behind for catchUpTime, the handler of a repeat may run, and the log drops its changes.

// recentRecordsMax bounds an activation's recent records.
const recentRecordsMax = 256

// recentRecords holds the records of a session that the local state machine may lack. Only the
// session's one batch at a time uses it.
type recentRecords struct {
	// Invariant: each record of the session is in list, or was committed at or before the log index base.
	base uint64
	list []recentRecord // by rising index
}

type recentRecord struct {
	index uint64
	call  *wire.KeyedCall
	reply *wire.Reply
}

// add notes the record of a Write that was committed at position, if it has one.
func (t *recentRecords) add(w *wire.Write, position uint64) {
	if w.GetNode().GetRecord() == nil {
		return
	}
	if len(t.list) == recentRecordsMax {
		t.dropUpTo(t.list[0].index)
	}
	t.list = append(t.list, recentRecord{position >> store.PositionBits, w.GetNode().GetRecord(), w.GetReply()})
}

// dropUpTo drops the records up to a log index, and raises base accordingly.
func (t *recentRecords) dropUpTo(index uint64) {
	n := 0
	for ; n < len(t.list) && t.list[n].index <= index; n++ {
		t.base = t.list[n].index
	}
	t.list = slices.Delete(t.list, 0, n)
}

// lookUpKey is store.Reader.LookUpKey for the state that the batch's next handler would see.
func (b *batch) lookUpKey(k *wire.KeyedCall) (reply *wire.Reply, code wire.Code) {
	for _, cmd := range b.cmds {
		if w := cmd.GetWrite(); k.HasSameKey(w.GetNode().GetRecord()) {
			return replyIfSameCall(k, w.GetNode().GetRecord(), w.GetReply())
		}
	}
	w, recent := b.s.w, &b.act.records
	var applied uint64
	lookUp := func(st *store.Reader) {
		applied = st.Index()
		reply, code = st.LookUpKey(b.s.id, b.act.life.FirstEpoch, k)
	}
	w.cfg.View(lookUp)
	if applied < recent.base {
		if !w.awaitApplied(recent.base) {
			recent.base = 0 // do not delay each further call
		}
		w.cfg.View(lookUp)
	}
	recent.dropUpTo(applied)
	for _, v := range recent.list {
		if k.HasSameKey(v.call) {
			return replyIfSameCall(k, v.call, v.reply)
		}
	}
	return reply, code
}

// replyIfSameCall returns the reply to the first call with a key, unless the repeat differs from it.
func replyIfSameCall(repeat, first *wire.KeyedCall, reply *wire.Reply) (*wire.Reply, wire.Code) {
	if repeat.GetDigest() != first.GetDigest() {
		return nil, wire.Code_IDEMPOTENCY_KEY_REUSED
	}
	return reply, wire.Code_OK
}

// countKeyOutcome counts a call that was answered from a record, or was refused because of its key.
func (c *counters) countKeyOutcome(r *request, res *wire.Result, err error) {
	if r.external == nil || r.external.keyed == nil {
		return
	}
	switch code := cmp.Or(wire.CodeOf(err), res.GetReply().GetCode()); {
	case err == nil && (r.external.replayed || res.GetReply().GetReplayed()):
		c.add(KeyReplayed)
	case code == wire.Code_IDEMPOTENCY_KEY_REUSED:
		c.add(KeyReused)
	case code == wire.Code_TOO_MANY_KEYS:
		c.add(KeyShareFull)
	}
}
