package archive

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/server/backup"
)

// Chain holds the files of one log, each list in the order of that log.
type Chain struct {
	ID              ChainID
	Bases, Segments []File
}

// List returns the chains at a target whose files begin with prefix, which is NamePrefix or longer. The chain that
// has begun last comes last.
func List(ctx context.Context, t backup.Target, prefix string) ([]*Chain, error) {
	sizes, err := t.List(ctx, prefix)
	if err != nil {
		return nil, fmt.Errorf("cannot list %v: %w", t, err)
	}
	var files []File
	for name, size := range sizes {
		if f, ok := ParseName(name); ok {
			f.Bytes = size
			files = append(files, f)
		}
	}
	return groupFiles(files), nil
}

func groupFiles(files []File) []*Chain {
	slices.SortFunc(files, func(a, b File) int {
		return cmp.Or(cmp.Compare(a.First, b.First), cmp.Compare(a.Last, b.Last), a.Time.Compare(b.Time))
	})
	chains := map[ChainID]*Chain{}
	for _, f := range files {
		c := cmp.Or(chains[f.Chain], &Chain{ID: f.Chain})
		chains[f.Chain] = c
		if f.IsBase() {
			c.Bases = append(c.Bases, f)
		} else {
			c.Segments = append(c.Segments, f)
		}
	}
	return slices.SortedFunc(maps.Values(chains), func(a, b *Chain) int {
		return cmp.Or(a.firstFile().Time.Compare(b.firstFile().Time), cmp.Compare(a.ID.String(), b.ID.String()))
	})
}

func (c *Chain) firstFile() File {
	if len(c.Bases) > 0 {
		return c.Bases[0]
	}
	return c.Segments[0]
}

// Bytes returns the size of all files of the chain.
func (c *Chain) Bytes() int64 { return sizeOf(c.Bases) + sizeOf(c.Segments) }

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

// Reaches reports whether the chain has the base at one index, and each entry from there to another.
func (c *Chain) Reaches(base, index uint64) bool {
	return slices.ContainsFunc(c.Intervals(), func(v Interval) bool {
		return v.End().Last >= index && slices.ContainsFunc(v.Bases, func(f File) bool { return f.Last == base })
	})
}

// Expired returns the files that no restore to a moment from cutoff on needs. Deleted in this order, they leave a valid
// chain after each step: the bases go first, and then the segments before the oldest remaining base.
func (c *Chain) Expired(cutoff time.Time) []File {
	if len(c.Bases) == 0 {
		return nil
	}
	kept := 0
	for kept+1 < len(c.Bases) && !c.Bases[kept+1].Time.After(cutoff) {
		kept++
	}
	expired := slices.Clone(c.Bases[:kept])
	for _, s := range c.Segments {
		if s.Last <= c.Bases[kept].Last {
			expired = append(expired, s)
		}
	}
	return expired
}
