package archive

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
)

// A log forks if a machine is cloned or rolled back: two histories then have the same chain, and other entries at the same
// indexes. A node finds that from the names of the files, and a reader from their content (A10).

// stampedFilesMax bounds the segments whose entries FindForeign reads from the log. Another history shows in the newest.
const stampedFilesMax = 64

// StampOf returns a number that tells a log entry from the entry with the same index in another history. data is the
// entry's content. The stamp depends only on the entry's times, so it reveals nothing of its commands. It is 0 for an entry
// without commands.
func StampOf(data []byte) uint32 {
	e, err := fsm.DecodeEntry(data)
	if err != nil {
		return 0
	}
	return uint32(e.GetTimeUs()) + uint32(e.GetWallUs())
}

// OwnLog describes the log of the node that looks at a chain.
type OwnLog struct {
	// Applied is the index of the last applied entry, and Shipped that of the last entry in the cell's progress.
	Applied, Shipped uint64
	// Stamp returns the StampOf an applied entry. ok is false if the log no longer has that entry.
	Stamp func(index uint64) (stamp uint32, ok bool)
}

// FindForeign returns the first file that cannot have come from the given log. Of a copy of the manifest it returns only the index,
// as Last. The result is certain only if the node has applied all entries that were committed before the listing.
func (c *Chain) FindForeign(own OwnLog) (foreign File, ok bool) {
	files := c.Files()
	for i, f := range files {
		if f.Last > own.Applied || f.First > own.Shipped+1 {
			return f, true
		}
		if isAmongNewest := len(files)-i <= stampedFilesMax; f.Stamp != 0 && (f.IsBase() || isAmongNewest) {
			if stamp, ok := own.Stamp(f.Last); ok && stamp != f.Stamp {
				return f, true
			}
		}
	}
	index := c.NewestCopy().Index
	return File{Last: index}, index > own.Applied
}

// forkNoticeInfix follows the chain's prefix in the name of a notice that a node has halted. The name ends with an index.
const forkNoticeInfix = "other-history."

var forkNoticePattern = regexp.MustCompile(
	`^` + regexp.QuoteMeta(NamePrefix) + `([0-9a-f]+)\.([a-z0-9-]+)\.([0-9a-f]+)\.` + regexp.QuoteMeta(forkNoticeInfix) + `(\d+)$`,
)

// PutForkNotice tells the readers of a chain that another history of it exists, which shares the entries up to an index.
func PutForkNotice(ctx context.Context, t backup.Target, chain ChainID, index uint64) error {
	const text = "A node has found that this chain continues another history than its own, and has stopped its uploads.\n"
	return t.Put(ctx, fmt.Sprintf("%s%s%012d", chain.Prefix(), forkNoticeInfix, index), strings.NewReader(text))
}

func parseForkNotice(name string) (chain ChainID, index uint64, ok bool) {
	m := forkNoticePattern.FindStringSubmatch(name)
	if m == nil {
		return ChainID{}, 0, false
	}
	index, err := strconv.ParseUint(m[4], 10, 64)
	return ChainID{m[1], m[2], m[3]}, index, err == nil
}

// OtherHistories returns a warning for each notice of another history that concerns the plan's moment.
func (p Plan) OtherHistories() (warnings []string) {
	for _, cut := range p.Cuts {
		end := cut.Base.Last
		if n := len(cut.Segments); n > 0 {
			end = cmp.Or(cut.Until.Index, cut.Segments[n-1].Last)
		}
		for _, index := range cut.Chain.ForkNotices {
			if index < end {
				warnings = append(warnings, fmt.Sprintf(
					"after index %d, cell %s has had a second history, as after a clone or a rollback of a machine. "+
						"This backup has the one that was uploaded first: check that it is the one that you want",
					index, cut.Chain.ID.Cell))
			}
		}
	}
	return warnings
}

// fork is the first entry in which two segments of a chain differ.
type fork struct {
	files [2]File
	index uint64
	time  time.Time // of the earlier of the two entries
}

func (f *fork) err() error {
	return wire.Errorf(
		wire.Code_SNAPSHOT_BAD,
		"the chain has two histories from index %d on, as after a clone or a rollback of a machine: %s and %s differ. "+
			"Restore what they share with --at %s, or move the files of the unwanted history elsewhere",
		f.index,
		f.files[0].Name(),
		f.files[1].Name(),
		FormatTime(f.time.Add(-time.Millisecond)),
	)
}

// precedes reports whether the state of a cut depends on which of the two histories it takes.
func (f *fork) precedes(cut Cut) bool {
	return max(cut.Base.Last, cut.Until.Index) >= f.index || !cut.Until.Time.Before(f.time)
}

// findFork compares the segments of a chain that overlap, which few do. It returns the earliest difference, or nil. It
// skips a damaged segment, because no replay can use that.
func (r *Reader) findFork(ctx context.Context, c *Chain) (earliest *fork, err error) {
	for i, a := range c.Segments {
		for _, b := range c.Segments[i+1:] {
			if b.First > a.Last {
				break
			}
			found, err := r.compareSegments(ctx, a, b)
			if err != nil && wire.CodeOf(err) != wire.Code_SNAPSHOT_BAD {
				return nil, err
			}
			if found != nil && (earliest == nil || found.index < earliest.index) {
				earliest = found
			}
		}
	}
	return earliest, nil
}

// compareSegments returns the first difference between two segments, or nil. b must begin within a.
func (r *Reader) compareSegments(ctx context.Context, a, b File) (*fork, error) {
	found := &fork{files: [2]File{a, b}}
	var shared [2][]*wire.SegmentEntry
	for i, f := range found.files {
		content, err := r.download(ctx, f)
		if err != nil {
			return nil, err
		}
		s, err := r.decodeSegment(f, content)
		if err != nil {
			return nil, err
		}
		shared[i] = slices.DeleteFunc(s.Entries, func(e *wire.SegmentEntry) bool { return e.GetIndex() < b.First })
	}
	for i := range min(len(shared[0]), len(shared[1])) {
		x, y := shared[0][i], shared[1][i]
		if x.GetIndex() != y.GetIndex() || !bytes.Equal(x.GetData(), y.GetData()) {
			found.index = min(x.GetIndex(), y.GetIndex())
			found.time = slices.MinFunc([]time.Time{firstTimeOf(a, shared[0][i:]), firstTimeOf(b, shared[1][i:])}, time.Time.Compare)
			return found, nil
		}
	}
	return nil, nil
}

// firstTimeOf returns the time of the first of the entries that has one. They are the last entries of the segment f.
func firstTimeOf(f File, entries []*wire.SegmentEntry) time.Time {
	for _, e := range entries {
		if entry, _ := decode(f, e); entry != nil {
			return TimeOf(min(entry.GetWallUs(), f.Time.UnixMicro()))
		}
	}
	return f.Time
}

// checkContinues returns SNAPSHOT_BAD if the segment f, whose content is s, is of another history than a base.
func checkContinues(base, f File, s *fsm.Segment) error {
	if base.Stamp == 0 || base.Last < f.First || base.Last > f.Last {
		return nil
	}
	i, has := slices.BinarySearchFunc(s.Entries, base.Last, func(e *wire.SegmentEntry, index uint64) int {
		return cmp.Compare(e.GetIndex(), index)
	})
	if has && StampOf(s.Entries[i].GetData()) == base.Stamp {
		return nil
	}
	return wire.Errorf(
		wire.Code_SNAPSHOT_BAD,
		"the chain has two histories, as after a clone or a rollback of a machine: %s does not continue %s. "+
			"Move the file of the unwanted history elsewhere",
		f.Name(),
		base.Name(),
	)
}
