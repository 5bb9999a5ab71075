package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func twinRecordBytes(r *wire.Reply) uint64 {
	return uint64(len(r.GetMessage()) + len(r.GetPayload()) + 128)
}

// repeatOf returns the result of a Write whose key has a record, or nil. Random Writes never fill a share.
func (w *twin) repeatOf(r *wire.SessionRow, k *wire.KeyedCall) *wire.Result {
	for _, v := range w.records {
		switch {
		case k == nil || v.KeyHigh != k.KeyHigh || v.KeyLow != k.KeyLow || v.Share%2 != k.Share%2:
		case v.FirstEpoch != r.FirstEpoch && k.Share%2 == 0: // only the records of back ends outlast their session
		case v.Digest != k.Digest:
			return code(wire.Code_IDEMPOTENCY_KEY_REUSED)
		default:
			return &wire.Result{Duplicate: true, Reply: &wire.Reply{Code: v.Code, Message: v.Message, Payload: v.Payload, Replayed: true}}
		}
	}
	for _, v := range w.records {
		if k.GetSecret() != 0 && v.Secret == k.Secret && v.KeyHigh == k.KeyHigh && v.KeyLow == k.KeyLow {
			return &wire.Result{
				Duplicate: true,
				Reply:     &wire.Reply{Code: wire.Code_SESSION_CLOSED, Message: state.MessageEarlierSession, Replayed: true},
			}
		}
	}
	return nil
}

// bindClose never meets a full share.
func (w *twin) bindClose(c *wire.BindClose) *wire.Result {
	for _, v := range w.records {
		if v.KeyHigh == c.Key.KeyHigh && v.KeyLow == c.Key.KeyLow {
			return &wire.Result{Duplicate: true, Epoch: v.FirstEpoch}
		}
	}
	if c.FirstEpoch != 0 || w.cluster.BytesUsed+128 <= w.cluster.DiskBudget {
		w.remember(
			&wire.SessionRow{Id: c.Session, FirstEpoch: c.FirstEpoch},
			&wire.Write{Origin: fromNode(&wire.NodeOrigin{Record: c.Key}), Reply: &wire.Reply{}},
			false,
		)
		w.account()
	}
	return &wire.Result{Epoch: c.FirstEpoch}
}

func (w *twin) entryTime() uint64 { return w.cluster.TimeUs - w.jumped() }

// remember adds an accepted Write's record and pushes, and renews the TTL.
func (w *twin) remember(r *wire.SessionRow, c *wire.Write, overdraft bool) {
	if k := c.GetNode().GetRecord(); k != nil {
		w.records = append(w.records, &state.Record{
			Session:    r.Id,
			FirstEpoch: r.FirstEpoch,
			UntilUS:    w.entryTime() + 600*second,
			KeyHigh:    k.KeyHigh,
			KeyLow:     k.KeyLow,
			Share:      k.Share,
			Digest:     k.Digest,
			Secret:     k.Secret,
			Code:       c.Reply.Code,
			Message:    c.Reply.Message,
			Payload:    c.Reply.Payload,
			Overdraft:  overdraft,
		})
	}
	if c.GetNode().GetRenew() && r.ExpiresUs != 0 {
		r.ExpiresUs = max(r.ExpiresUs, w.cluster.TimeUs+r.TtlUs)
	}
	for i, payload := range c.Pushes {
		w.pushes = append(
			w.pushes,
			twinPush{
				r.FirstEpoch,
				w.entryTime() + 300*second,
				&wire.Push{Seq: r.PushNext - uint64(len(c.Pushes)-i), Payload: payload, Recipient: c.RecipientOf(i)},
			},
		)
	}
}
