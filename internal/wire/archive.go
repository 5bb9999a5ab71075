package wire

import (
	"slices"
	"time"
)

const (
	// The bounds of the lists in an ArchiveManifest. It has at most one run more than it has bases.
	ManifestBasesMax  = 64
	ManifestLossesMax = 16
	ManifestDoubtsMax = 32

	// ClockStepConfirmedAfter is how long the voters' clocks must differ from the archive's time before that time
	// follows them.
	ClockStepConfirmedAfter = 10 * time.Minute
)

// NeedsBase reports whether a new base is needed: this epoch has none, the log has a gap after the newest one, or a
// later one was asked for.
func (p *ArchiveProgress) NeedsBase() bool {
	return p.GetBaseIndex() == 0 || p.GetBaseIndex() < max(p.GetStart(), p.GetManifest().GetBaseWanted())
}

// AddRun records segments that have the entries from f.First to f.Last, which is later than all recorded entries.
func (m *ArchiveManifest) AddRun(f *ArchivedFile) {
	if n := len(m.Runs); n > 0 && f.GetFirst() <= m.Runs[n-1].Last+1 {
		m.Runs[n-1].Last = f.GetLast()
		m.Runs[n-1].UnixUs = f.GetUnixUs()
		return
	}
	m.dropRunsWithoutBase()
	m.Runs = append(m.Runs, &ArchivedFile{First: f.GetFirst(), Last: f.GetLast(), UnixUs: f.GetUnixUs()})
}

// AddBase records a base that is later than all recorded bases.
//
// Beyond ManifestBasesMax, it forgets the base whose neighbours are closest in time, among those that an earlier base
// leads to. No moment is forgotten with it, and the file still expires in its turn. If there is no such base, because
// each follows a gap, it forgets the oldest.
func (m *ArchiveManifest) AddBase(f *ArchivedFile) {
	m.Bases = append(m.Bases, f)
	if len(m.Bases) <= ManifestBasesMax {
		return
	}
	distanceAround := func(i int) uint64 { return m.Bases[i+1].EntryTimeUs - m.Bases[i-1].EntryTimeUs }
	forgotten := 0
	for i := 1; i < len(m.Bases)-1; i++ {
		leadsToIt := func(run *ArchivedFile) bool { return run.continues(m.Bases[i-1]) && run.continues(m.Bases[i]) }
		if slices.ContainsFunc(m.Runs, leadsToIt) && (forgotten == 0 || distanceAround(i) < distanceAround(forgotten)) {
			forgotten = i
		}
	}
	m.Bases = slices.Delete(m.Bases, forgotten, forgotten+1)
}

// Prune forgets all that precedes the recorded base with this index.
func (m *ArchiveManifest) Prune(index uint64) {
	kept := slices.IndexFunc(m.Bases, func(base *ArchivedFile) bool { return base.Last == index })
	if kept < 0 {
		return
	}
	m.Pruned = index
	m.Bases = m.Bases[kept:]
	m.Runs = slices.DeleteFunc(m.Runs, func(run *ArchivedFile) bool { return run.Last < index })
	m.Clock.Doubts = slices.DeleteFunc(m.Clock.Doubts, func(d *TimeDoubt) bool { return d.ToUnixUs < m.Bases[0].UnixUs })
}

func (m *ArchiveManifest) dropRunsWithoutBase() {
	m.Runs = slices.DeleteFunc(m.Runs, func(run *ArchivedFile) bool { return !slices.ContainsFunc(m.Bases, run.continues) })
}

// continues reports whether a replay can go on from a base to the end of the run f.
func (f *ArchivedFile) continues(base *ArchivedFile) bool {
	return f.First <= base.Last+1 && base.Last <= f.Last
}

// IsNewLoss reports whether a loss begins at another entry than all losses that the manifest has.
func (m *ArchiveManifest) IsNewLoss(loss *ArchiveSpan) bool {
	return !slices.ContainsFunc(m.GetLosses(), func(known *ArchiveSpan) bool { return known.FromIndex == loss.FromIndex })
}
