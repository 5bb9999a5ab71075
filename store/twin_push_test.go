package store

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// twinPush is a push that is kept. Random Writes never fill the history of one session.
type twinPush struct {
	firstEpoch, untilUS uint64
	*wire.Push
}

func (w *twin) sessionOf(firstEpoch uint64) *wire.SessionRow {
	for _, r := range w.sessions {
		if r.FirstEpoch == firstEpoch {
			return r
		}
	}
	return nil
}

func (w *twin) pushesOf(firstEpoch uint64) (list []*wire.Push) {
	for _, p := range w.pushes {
		if p.firstEpoch == firstEpoch {
			list = append(list, p.Push)
		}
	}
	return list
}

// dropPushes drops the oldest pushes that no outbox holds, as far as they have expired or exceed the limit.
func (w *twin) dropPushes() {
	history := slices.DeleteFunc(slices.Clone(w.pushes), func(p twinPush) bool {
		outbox := w.sessionOf(p.firstEpoch).GetOutbox()
		return w.held[p.firstEpoch] && len(outbox) > 0 && p.Seq >= outbox[0].Seq
	})
	slices.SortStableFunc(history, func(a, b twinPush) int {
		return cmp.Or(cmp.Compare(a.untilUS, b.untilUS), cmp.Compare(a.firstEpoch, b.firstEpoch))
	})
	size := uint64(0)
	for _, p := range slices.Backward(history) {
		if size += uint64(len(p.Payload) + len(p.Recipient) + 128); size <= w.cluster.DiskBudget/64 && p.untilUS >= w.entryTime() {
			continue
		}
		w.pushes = slices.DeleteFunc(w.pushes, func(other twinPush) bool { return other == p })
		if r := w.sessionOf(p.firstEpoch); r != nil {
			r.Outbox = slices.DeleteFunc(r.Outbox, func(other *wire.Push) bool { return other.Seq == p.Seq })
		}
	}
	w.account()
}
