package archive

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// recordedChain returns the chain that a manifest describes. Each run of segments is one file in it.
func recordedChain(id ChainID, m *wire.ArchiveManifest) *Chain {
	filesOf := func(records []*wire.ArchivedFile) (files []File) {
		for _, r := range records {
			files = append(files, File{Chain: id, First: r.First, Last: r.Last, Time: TimeOf(r.UnixUs), WrittenBytes: int64(r.Bytes)})
		}
		return files
	}
	return &Chain{ID: id, Bases: filesOf(m.GetBases()), Segments: filesOf(m.GetRuns())}
}

// Restorable returns the spans that a manifest has recorded, without those that it knows to be lost.
func Restorable(m *wire.ArchiveManifest) []Span {
	var losses []Span
	for _, loss := range m.GetLosses() {
		losses = append(losses, SpanOf(loss))
	}
	return subtract(spansOf(recordedChain(ChainID{}, m).Intervals()), losses)
}

// SetManifest tells a listed chain what its cell has uploaded. That moves the bases with other sizes to Cut.
func (c *Chain) SetManifest(m *wire.ArchiveManifest) {
	c.Manifest = m
	recorded := recordedChain(c.ID, m).Bases
	var whole []File
	for _, base := range c.Bases {
		if i := slices.IndexFunc(recorded, base.isSameBase); i >= 0 {
			base.WrittenBytes = recorded[i].WrittenBytes
		}
		if base.IsCut() {
			c.Cut = append(c.Cut, base)
		} else {
			whole = append(whole, base)
		}
	}
	c.Bases = whole
}

func (f File) isSameBase(other File) bool { return f.Last == other.Last && f.Time.Equal(other.Time) }

// Recorded returns the spans that the chain should be able to restore. Without a manifest, those are the spans that it
// could restore if no file were cut.
func (c *Chain) Recorded() []Span {
	if c.Manifest != nil {
		return spansOf(recordedChain(c.ID, c.Manifest).Intervals())
	}
	uncut := &Chain{}
	for _, f := range c.Files() {
		if f.IsBase() {
			uncut.Bases = append(uncut.Bases, f)
		} else {
			uncut.Segments = append(uncut.Segments, f)
		}
	}
	return spansOf(uncut.Intervals())
}

// Losses returns the parts of Recorded whose files are missing or cut.
func (c *Chain) Losses() []Span { return subtract(c.Recorded(), spansOf(c.Intervals())) }

// MissingBases returns the bases of the manifest that are missing or cut. They have no sums, so not their true names.
func (c *Chain) MissingBases() []File {
	return slices.DeleteFunc(recordedChain(c.ID, c.Manifest).Bases, func(f File) bool { return slices.ContainsFunc(c.Bases, f.isSameBase) })
}

// Inspect compares the chain with its manifest, which it must have. The bases that were begun up to expiredUS, a time of
// entries, are older than the retention; 0 means none.
//
// Retention keeps the newest of those bases that is whole, so that a lost base never makes it delete its predecessor.
func (c *Chain) Inspect(expiredUS uint64) *wire.ArchiveInspection {
	m, missing := c.Manifest, c.MissingBases()
	found := &wire.ArchiveInspection{Version: m.Version, Pruned: m.Pruned}
	for i, base := range m.Bases {
		isMissing := slices.ContainsFunc(missing, func(f File) bool { return f.Last == base.Last })
		if !isMissing && expiredUS != 0 && base.EntryTimeUs <= expiredUS {
			found.Pruned = base.Last
		}
		found.NeedsBase = isMissing && i == len(m.Bases)-1
	}
	found.Bytes = uint64(c.Bytes() - sizeOf(c.Before(found.Pruned)))

	losses := slices.DeleteFunc(c.Losses(), func(s Span) bool { return s.ToIndex <= found.Pruned && s.FromIndex < found.Pruned })
	for i, loss := range losses {
		if i < wire.ManifestLossesMax {
			found.Losses = append(found.Losses, loss.proto())
			continue
		}
		last := found.Losses[wire.ManifestLossesMax-1] // it stands for all further losses
		last.ToIndex = loss.ToIndex
		last.ToUnixUs = loss.To.UnixMicro()
	}
	if len(losses) > 0 && c.lacksEnd() {
		found.NeedsBase = true
		found.UnprotectedUnixUs = losses[len(losses)-1].From.UnixMicro()
	}
	return found
}

// lacksEnd reports whether the newest recorded state cannot be restored.
func (c *Chain) lacksEnd() bool {
	recorded := c.Recorded()
	if len(recorded) == 0 {
		return false
	}
	end := recorded[len(recorded)-1].ToIndex
	return !slices.ContainsFunc(c.Intervals(), func(v Interval) bool { return v.End().Last >= end })
}

// DescribeFiles returns a first manifest that has the chain's files. It keeps the doubts of an earlier manifest. nowUS
// is the present time of the archive, and entryTimeUS that of entries; they give the bases their ages.
func (c *Chain) DescribeFiles(nowUS int64, entryTimeUS uint64) *wire.ArchiveManifest {
	m := &wire.ArchiveManifest{Bytes: uint64(c.Bytes()), Clock: &wire.ArchiveClock{Doubts: c.Manifest.GetClock().GetDoubts()}}
	for _, v := range c.Intervals() {
		if len(v.Segments) > 0 {
			m.AddRun(&wire.ArchivedFile{First: v.Start().Last + 1, Last: v.End().Last, UnixUs: v.End().Time.UnixMicro()})
		}
		for _, base := range v.Bases {
			ageUS := uint64(max(nowUS-base.Time.UnixMicro(), 0))
			begunUS := entryTimeUS - min(ageUS, entryTimeUS)
			if n := len(m.Bases); n > 0 {
				begunUS = max(begunUS, m.Bases[n-1].EntryTimeUs)
			}
			m.AddBase(&wire.ArchivedFile{Last: base.Last, UnixUs: base.Time.UnixMicro(), Bytes: uint64(base.Bytes), EntryTimeUs: begunUS})
		}
	}
	return m
}
