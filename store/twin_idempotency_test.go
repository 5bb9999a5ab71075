package store

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

func twinRecordBytes(r *wire.Reply) uint64 { return uint64(len(r.Message) + len(r.Payload) + 128) }

// repeatOf returns the result of a Write whose key has a record, or nil. Random Writes never fill a share.
func (w *twin) repeatOf(r *wire.SessionRow, k *wire.KeyedCall) *wire.Result {
	for _, v := range w.records {
		switch {
		case k == nil || v.Call.KeyHigh != k.KeyHigh || v.Call.KeyLow != k.KeyLow || v.Call.Share%2 != k.Share%2:
		case v.FirstEpoch != r.FirstEpoch && k.Share%2 == 0: // only the records of back ends outlast their session
		case v.Call.Digest != k.Digest:
			return code(wire.Code_IDEMPOTENCY_KEY_REUSED)
		default:
			return &wire.Result{Duplicate: true, Reply: &wire.Reply{Code: v.Reply.Code, Message: v.Reply.Message, Payload: v.Reply.Payload, Replayed: true}}
		}
	}
	for _, v := range w.records {
		if k.GetSecret() != 0 && v.Call.Secret == k.Secret && v.Call.KeyHigh == k.KeyHigh && v.Call.KeyLow == k.KeyLow {
			return &wire.Result{Duplicate: true, Reply: &wire.Reply{Code: wire.Code_SESSION_CLOSED, Message: messageEarlierSession, Replayed: true}}
		}
	}
	return nil
}

// bindClose never meets a full share.
func (w *twin) bindClose(c *wire.BindClose) *wire.Result {
	for _, v := range w.records {
		if v.Call.KeyHigh == c.Key.KeyHigh && v.Call.KeyLow == c.Key.KeyLow {
			return &wire.Result{Duplicate: true, Epoch: v.FirstEpoch}
		}
	}
	if c.FirstEpoch != 0 || w.cluster.BytesUsed+128 <= w.cluster.ByteBudget {
		w.remember(&wire.SessionRow{Id: c.Session, FirstEpoch: c.FirstEpoch}, &wire.Write{Origin: fromNode(&wire.NodeOrigin{Record: c.Key}), Reply: &wire.Reply{}})
		w.account()
	}
	return &wire.Result{Epoch: c.FirstEpoch}
}

// remember adds an accepted Write's record and pushes, and renews the TTL. Random Writes never fill
// the history of one session.
func (w *twin) remember(r *wire.SessionRow, c *wire.Write) {
	now := w.cluster.TimeUs - w.jumped()
	if c.GetNode().GetRecord() != nil {
		w.records = append(w.records, &wire.IdempotencyRecord{
			Position: w.cluster.Position, FirstEpoch: r.FirstEpoch, UntilUs: now + 600*second, Call: c.GetNode().GetRecord(), SessionHash: wire.SessionHash(r.Id),
			Reply: &wire.Reply{Code: c.Reply.Code, Message: c.Reply.Message, Payload: c.Reply.Payload},
		})
	}
	if c.GetNode().GetRenew() && r.ExpiresUs != 0 {
		r.ExpiresUs = max(r.ExpiresUs, w.cluster.TimeUs+r.TtlUs)
	}
	for i, payload := range c.Pushes {
		w.pushes = append(w.pushes, &wire.PastPush{
			Position: w.cluster.Position, FirstEpoch: r.FirstEpoch, UntilUs: now + 300*second,
			Push: &wire.Push{Seq: r.PushNext - uint64(len(c.Pushes)-i), Payload: payload},
		})
	}
	size := uint64(0)
	for i, p := range slices.Backward(w.pushes) {
		if size += uint64(len(p.Push.Payload) + 128); size > w.cluster.ByteBudget/16 {
			w.pushes = w.pushes[i+1:]
			break
		}
	}
}

func (w *twin) dropRecordsAndPushes() {
	now := w.cluster.TimeUs - w.jumped()
	w.records = slices.DeleteFunc(w.records, func(v *wire.IdempotencyRecord) bool { return v.UntilUs < now })
	w.pushes = slices.DeleteFunc(w.pushes, func(p *wire.PastPush) bool { return p.UntilUs < now })
}

func (w *twin) dumpRecordsAndPushes() (list []*wire.SnapshotRecord) {
	for _, v := range w.records {
		list = append(list, &wire.SnapshotRecord{Kind: &wire.SnapshotRecord_IdempotencyRecord{IdempotencyRecord: v}})
	}
	for _, p := range w.pushes {
		list = append(list, &wire.SnapshotRecord{Kind: &wire.SnapshotRecord_PastPush{PastPush: p}})
	}
	return list
}
