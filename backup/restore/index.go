package restore

import (
	"cmp"
	"encoding/json"
	"iter"
	"slices"
)

// runEntries is how many entries an index keeps in memory. They take about 300 bytes each.
const runEntries = 16 << 10

// indexEntry is what one file of a backup has under a session's id.
type indexEntry struct {
	Session
	Kind  entryKind
	File  int
	Pages span
}

type entryKind int

const (
	servedCopy   entryKind = iota // a session of the file's cell
	departedCopy                  // what the cell keeps of a session that it has exported in a handoff
	importMark                    // says that the cell has imported the session in a handoff, and has no pages
)

// index sorts entries by id, with an external merge sort: a backup has its sessions in the order of their slots.
type index struct {
	spool   *spool
	pending []*indexEntry
	runs    []span // each is sorted
}

// add may append to the spool, so it must not be called between the pages of a session.
func (x *index) add(e *indexEntry) {
	x.pending = append(x.pending, e)
	if len(x.pending) == runEntries {
		x.flush()
	}
}

func (x *index) flush() {
	slices.SortStableFunc(x.pending, func(a, b *indexEntry) int { return cmp.Compare(a.ID, b.ID) })
	from := x.spool.size
	for _, e := range x.pending {
		record, _ := json.Marshal(e) // cannot fail for this type
		x.spool.append(record)
	}
	x.runs = append(x.runs, span{from, x.spool.size})
	x.pending = nil
}

// groups yields, for each id in ascending order, all entries with that id. It ends after an error.
func (x *index) groups() iter.Seq2[[]*indexEntry, error] {
	return func(yield func([]*indexEntry, error) bool) {
		var m merger
		for _, run := range x.runs {
			m.advance(x.spool.open(run))
		}
		for m.err == nil && len(m.heads) > 0 {
			if group := m.takeGroup(); m.err == nil && !yield(group, nil) {
				return
			}
		}
		if m.err != nil {
			yield(nil, m.err)
		}
	}
}

// merger merges sorted runs.
type merger struct {
	heads []runHead // sorted by id
	err   error     // the first
}

// runHead is the next entry of a run.
type runHead struct {
	entry *indexEntry
	rest  *spoolReader
}

// advance adds the next entry of a run to the heads, if the run has one.
func (m *merger) advance(run *spoolReader) {
	if m.err != nil || !run.hasNext() {
		return
	}
	e := &indexEntry{}
	record, err := run.next()
	if m.err = cmp.Or(err, json.Unmarshal(record, e)); m.err == nil {
		i, _ := slices.BinarySearchFunc(m.heads, e.ID, func(h runHead, id string) int { return cmp.Compare(h.entry.ID, id) })
		m.heads = slices.Insert(m.heads, i, runHead{e, run})
	}
}

// takeGroup removes the entries with the lowest id.
func (m *merger) takeGroup() (group []*indexEntry) {
	for id := m.heads[0].entry.ID; len(m.heads) > 0 && m.heads[0].entry.ID == id; {
		head := m.heads[0]
		m.heads = slices.Delete(m.heads, 0, 1)
		group = append(group, head.entry)
		m.advance(head.rest)
	}
	return group
}
