package archive

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/wire"
)

// Chain holds the files of one log, each list in the order of that log.
type Chain struct {
	ID ChainID
	// Bases and Segments have the files that seem whole. Cut has the others, which no restore uses.
	Bases, Segments, Cut []File
	// Copies has the copies of the manifest that seem whole.
	Copies []ManifestCopy
	// ForkNotices has the index of each PutForkNotice.
	ForkNotices []uint64
	// Manifest says what the cell has uploaded. It is nil if that is not known.
	Manifest *wire.ArchiveManifest
}

// ListFiles returns the chains at a target whose files begin with prefix, which is NamePrefix or longer. The chain that
// has begun last comes last. It reads no file, so the chains have no manifests; see List.
func ListFiles(ctx context.Context, t backup.Target, prefix string) ([]*Chain, error) {
	sizes, err := t.List(ctx, prefix)
	if err != nil {
		return nil, fmt.Errorf("cannot list %v: %w", t, err)
	}
	var files []File
	var copies []ManifestCopy
	notices := map[ChainID][]uint64{}
	for name, size := range sizes {
		if f, ok := ParseName(name); ok {
			f.Bytes = size
			files = append(files, f)
		} else if c, ok := parseCopyName(name); ok && c.Bytes == size {
			copies = append(copies, c)
		} else if chain, index, ok := parseForkNotice(name); ok {
			notices[chain] = append(notices[chain], index)
		}
	}
	chains := groupFiles(files, copies...)
	for _, c := range chains {
		c.ForkNotices = slices.Sorted(slices.Values(notices[c.ID]))
	}
	return chains, nil
}

func groupFiles(files []File, copies ...ManifestCopy) []*Chain {
	slices.SortFunc(files, func(a, b File) int {
		return cmp.Or(cmp.Compare(a.First, b.First), cmp.Compare(a.Last, b.Last), a.Time.Compare(b.Time))
	})
	slices.SortFunc(copies, func(a, b ManifestCopy) int { return cmp.Compare(a.Index, b.Index) })
	chains := map[ChainID]*Chain{}
	chainOf := func(id ChainID) *Chain {
		chains[id] = cmp.Or(chains[id], &Chain{ID: id})
		return chains[id]
	}
	for _, f := range files {
		c := chainOf(f.Chain)
		switch {
		case f.IsCut():
			c.Cut = append(c.Cut, f)
		case f.IsBase():
			c.Bases = append(c.Bases, f)
		default:
			c.Segments = append(c.Segments, f)
		}
	}
	for _, manifest := range copies {
		c := chainOf(manifest.Chain)
		c.Copies = append(c.Copies, manifest)
	}
	return slices.SortedFunc(maps.Values(chains), func(a, b *Chain) int {
		return cmp.Or(a.firstTime().Compare(b.firstTime()), cmp.Compare(a.ID.String(), b.ID.String()))
	})
}

// Files returns all bases and segments, whole or cut. The bases come first.
func (c *Chain) Files() []File {
	files := slices.Concat(c.Bases, c.Segments, c.Cut)
	slices.SortStableFunc(files, func(a, b File) int { return cmp.Or(cmp.Compare(a.First, b.First), cmp.Compare(a.Last, b.Last)) })
	return files
}

func (c *Chain) firstTime() time.Time {
	if files := c.Files(); len(files) > 0 {
		return files[0].Time
	}
	return time.Time{}
}

// Bytes returns the size of all bases and segments of the chain.
func (c *Chain) Bytes() int64 { return sizeOf(c.Bases) + sizeOf(c.Segments) + sizeOf(c.Cut) }

func sizeOf(files []File) (bytes int64) {
	for _, f := range files {
		bytes += f.Bytes
	}
	return bytes
}

// SegmentsAfter returns the segments that have an entry after index.
func (c *Chain) SegmentsAfter(index uint64) []File {
	return slices.DeleteFunc(slices.Clone(c.Segments), func(f File) bool { return f.Last <= index })
}

// Interval is a part of a chain of which each moment can be restored: its segments have each entry after its first base.
type Interval struct {
	Chain *Chain
	// Bases has at least one file. Each segment ends after the one before, which it may overlap.
	Bases, Segments []File
}

// Start returns the first base.
func (v Interval) Start() File { return v.Bases[0] }

// End returns the file that reaches furthest. Its time is not before that of any base.
func (v Interval) End() File {
	base := v.Bases[len(v.Bases)-1]
	if len(v.Segments) == 0 {
		return base
	}
	end := v.Segments[len(v.Segments)-1]
	if end.Time.Before(base.Time) {
		end.Time = base.Time
	}
	return end
}

// Bytes returns the size of the interval's files.
func (v Interval) Bytes() int64 { return sizeOf(v.Bases) + sizeOf(v.Segments) }

// Intervals returns the intervals of the chain, oldest first. Entries are missing between any two.
func (c *Chain) Intervals() (list []Interval) {
	for _, base := range c.Bases {
		if n := len(list); n > 0 && base.Last <= list[n-1].End().Last {
			list[n-1].Bases = append(list[n-1].Bases, base)
			continue
		}
		v := Interval{Chain: c, Bases: []File{base}}
		for _, s := range c.Segments {
			if reached := v.End().Last; s.First <= reached+1 && s.Last > reached {
				v.Segments = append(v.Segments, s)
			}
		}
		list = append(list, v)
	}
	return list
}

// Before returns the files that no restore from the base at an index on needs. Deleted in this order, they leave a valid
// chain after each step: the bases go first, and then the segments.
func (c *Chain) Before(base uint64) []File {
	return slices.DeleteFunc(c.Files(), func(f File) bool { return f.Last > base || f.IsBase() && f.Last == base })
}
