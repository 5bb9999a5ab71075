package store

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// noteManifest stores the first manifest for a target. The leader has built it from the files that the chain already
// has there, as after a pause. Nothing says that those files are whole, so a new base is due.
func noteManifest(tx *state.Tx, found *wire.ArchiveManifest, res *wire.Result) {
	old := tx.Archive()
	switch {
	case old.Manifest != nil:
		res.Duplicate = true
		return
	case len(found.Bases) > wire.ManifestBasesMax, len(found.Runs) > wire.ManifestBasesMax+1,
		len(found.GetClock().GetDoubts()) > wire.ManifestDoubtsMax:
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	found = proto.CloneOf(found)
	m := &wire.ArchiveManifest{
		Version:    tx.Index(),
		Bases:      found.Bases,
		Runs:       found.Runs,
		Bytes:      found.Bytes,
		BaseWanted: tx.Index(),
		Clock:      &wire.ArchiveClock{OffsetUs: tx.ClocksOffsetUS(), Doubts: found.GetClock().GetDoubts()},
	}
	if tx.WallClock() == nil {
		m.Clock.OffsetUs = tx.UnixUS() - int64(tx.EntryTimeUS())
	}
	update(tx, state.Archives, old, func(a *wire.ArchiveProgress) {
		a.Manifest = m
		a.UnixUs = min(a.UnixUs, tx.UnixUS())
	})
}

// noteInspection records the losses that the leader has found at the target, and which files it may delete. A new loss
// raises the count of gaps, which has an alert.
func noteInspection(tx *state.Tx, found *wire.ArchiveInspection, res *wire.Result) {
	old := tx.Archive()
	switch {
	case len(found.Losses) > wire.ManifestLossesMax:
		res.Code = wire.Code_BAD_REQUEST
		return
	case found.Version != old.Manifest.Version:
		res.Code = wire.Code_CHANGE_MISMATCH
		return
	}
	update(tx, state.Archives, old, func(a *wire.ArchiveProgress) {
		m := a.Manifest
		if slices.ContainsFunc(found.Losses, m.IsNewLoss) {
			a.Gaps++
		}
		if found.NeedsBase {
			m.BaseWanted = tx.Index()
			a.UnprotectedUnixUs = cmp.Or(a.UnprotectedUnixUs, found.UnprotectedUnixUs)
		}
		m.Version = tx.Index()
		m.Bytes = found.Bytes
		m.Losses = proto.CloneOf(found).Losses
		m.Prune(found.Pruned)
	})
}
