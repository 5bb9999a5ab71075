package store

import (
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// closeKeyBytesMax bounds the records of one credential's closes of one session.
const closeKeyBytesMax = 64 * wire.RecordOverheadBytes

// currentRecovery returns wire.Life.Recovery for the sessions that this log opens or recovers. It is never 0. The
// ids that it derives from are random, so it differs even between two restores of one backup.
func (s *Store) currentRecovery() uint32 {
	return max(uint32(xxhash.Sum64(slices.Concat(s.clusterID, s.cells.row.GetLogId()))), 1)
}

// markAllRecovered gives each session this log's recovery.
func (s *Store) markAllRecovered() {
	var ids []string
	s.sessions.Scan(func(e slot) bool {
		ids = append(ids, e.id())
		return true
	})
	for _, id := range ids {
		r, keys := s.beginRowEdit(s.row(id))
		s.markRecovered(r)
		s.endRowEdit(r, keys)
	}
}

// markRecovered records that r is older than a state that clients may have seen. In a cell, which stays in its
// cluster, it also drops the deduplication windows: a client that is ahead of its window would wait for ever for
// its lost writes.
func (s *Store) markRecovered(r *row) {
	r.recovery = s.currentRecovery()
	for s.cells.row != nil && len(r.windows) > 0 {
		r.dropWindow(r.windows[len(r.windows)-1].client)
	}
}

// applyBindClose records which session an idempotency key closes. The record is that of a back end, so it holds in
// all later sessions of the id.
func (s *Store) applyBindClose(c *wire.BindClose, res *wire.Result) {
	id, k, firstEpoch := c.GetSession(), c.GetKey(), c.GetFirstEpoch()
	switch {
	case checkSessionID(id) != wire.Code_OK || !wire.IsShareOfBackend(k.GetShare()) || firstEpoch > EpochMax:
		res.Code = wire.Code_BAD_REQUEST
		return
	case !s.hasRow(id) && s.missingSessionCode(id) == wire.Code_OTHER_CELL:
		res.Code = wire.Code_OTHER_CELL
		return
	}
	if v := s.records.find(recordKey{0, k.GetKeyHigh(), k.GetKeyLow()}); v != nil {
		res.Duplicate, res.Epoch = true, v.key.firstEpoch
		return
	}
	switch used := s.records.shareBytes[shareKey{firstEpoch, k.GetShare()}]; {
	case firstEpoch == 0 && (used >= wire.BackendShareBytes || s.wouldExceedBudget(wire.RecordOverheadBytes)):
		// There is nothing to close, so the lack of a record is no reason to refuse.
	case firstEpoch != 0 && used >= closeKeyBytesMax:
		res.Code = wire.Code_TOO_MANY_KEYS
	default: // whatever the byte budget, so that a full cluster can be emptied (S9)
		s.recordReply(id, firstEpoch, k, nil)
		res.Epoch = firstEpoch
	}
}
