package worker

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// The log decides whether a call with an idempotency key takes effect (I1). The owner looks the key up first, so that
// the handler of a repeat does not run. The local replica may lag, so the owner also searches the running batch, and
// the records that it has committed recently. If the replica stays further behind for catchUpTime, the handler of a
// repeat may run, and the log drops its changes.

// recentRecordsMax bounds the idempotency records that an activation keeps in memory while the local replica may lack
// them.
const recentRecordsMax = 256

// recentRecords holds a session's latest idempotency records (keys with their replies), which the local replica may not
// have applied yet. It needs no lock, because a session runs one batch at a time.
type recentRecords struct {
	// base is a log index. Each idempotency record of the session is in list, or was committed at or before base, so
	// that a replica which has applied base has it.
	base uint64
	list []recentRecord // by rising index
}

type recentRecord struct {
	index uint64
	call  *wire.KeyedCall
	reply *wire.Reply
}

// add remembers the idempotency record of a committed Write, if the Write has one. The second argument is the Write's
// position in the log.
func (t *recentRecords) add(w *wire.Write, position uint64) {
	if w.GetNode().GetRecord() == nil {
		return
	}
	if len(t.list) == recentRecordsMax {
		t.dropUpTo(t.list[0].index)
	}
	t.list = append(t.list, recentRecord{position >> state.PositionBits, w.GetNode().GetRecord(), w.GetReply()})
}

// dropUpTo forgets the idempotency records that were committed at or before a log index. Lookups must then find them in
// the replica, so it raises t.base to the last one.
func (t *recentRecords) dropUpTo(index uint64) {
	n := 0
	for ; n < len(t.list) && t.list[n].index <= index; n++ {
		t.base = t.list[n].index
	}
	t.list = slices.Delete(t.list, 0, n)
}

// lookUpKey returns the reply that is recorded for a call's idempotency key. It searches the batch's earlier Writes,
// the activation's recent records and the local replica. Without a reply, the code is OK if the call may run, and
// otherwise IDEMPOTENCY_KEY_REUSED or TOO_MANY_KEYS.
func (b *batch) lookUpKey(k *wire.KeyedCall) (reply *wire.Reply, code wire.Code) {
	for _, cmd := range b.cmds {
		if w := cmd.GetWrite(); k.HasSameKey(w.GetNode().GetRecord()) {
			return replyIfSameCall(k, w.GetNode().GetRecord(), w.GetReply())
		}
	}
	w, recent := b.s.w, &b.act.records
	var applied uint64
	lookUp := func(st *state.Reader) {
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

// replyIfSameCall compares two calls that have the same idempotency key. It returns the first call's reply if method
// and input are the same, and otherwise IDEMPOTENCY_KEY_REUSED.
func replyIfSameCall(repeat, first *wire.KeyedCall, reply *wire.Reply) (*wire.Reply, wire.Code) {
	if repeat.GetDigest() != first.GetDigest() {
		return nil, wire.Code_IDEMPOTENCY_KEY_REUSED
	}
	return reply, wire.Code_OK
}

// countKeyOutcome updates the metrics for a finished call with an idempotency key, if the call got a recorded reply or
// was refused because of its key.
func (c *counters) countKeyOutcome(r *request, res *wire.Result, err error) {
	if r.external == nil || r.external.keyed == nil {
		return
	}
	c.countKeyReply(cmp.Or(wire.CodeOf(err), res.GetReply().GetCode()), err == nil && res.GetReply().GetReplayed())
}

func (c *counters) countKeyReply(code wire.Code, isReplayed bool) {
	switch {
	case isReplayed:
		c.add(KeyReplayed)
	case code == wire.Code_IDEMPOTENCY_KEY_REUSED:
		c.add(KeyReused)
	case code == wire.Code_TOO_MANY_KEYS:
		c.add(KeyShareFull)
	}
}
