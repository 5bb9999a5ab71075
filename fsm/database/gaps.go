package database

import (
	"bytes"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/store/table"
)

const (
	// gapKeysMin is the number of deleted keys that are worth a gap.
	gapKeysMin = 16
	// gapsMax bounds the gaps of one table, because each of its writes checks them.
	gapsMax = 16
)

// gap is a range [from, to) in which all keys have been deleted.
type gap struct{ from, to []byte }

func (g gap) has(key []byte) bool {
	return bytes.Compare(g.from, key) <= 0 && bytes.Compare(key, g.to) < 0
}

// gaps lets scans pass deleted keys at once. Indexes of deadlines are queues: without it, each search for the next
// deadline would visit all past ones until a compaction had removed them.
type gaps struct {
	mu      sync.Mutex // cut needs no lock, because a change excludes all reads
	byTable [256][]gap // by the first byte of their keys
}

// skip returns the key at which a scan that begins at from may begin instead.
func (g *gaps) skip(from []byte) []byte {
	if len(from) == 0 {
		return from
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, known := range g.byTable[from[0]] {
		if known.has(from) {
			from = known.to
		}
	}
	return from
}

// areIn reports whether a table has gaps.
func (g *gaps) areIn(table byte) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.byTable[table]) > 0
}

// add records that first is the first key in [from, to), or that there is none if first is nil.
func (g *gaps) add(from, first, to []byte) {
	if first != nil {
		to = first
	}
	if len(from) == 0 || to == nil {
		return
	}
	spansTables := to[0] != from[0] && !bytes.Equal(to, table.Key(from[:1]).PrefixEnd())
	if spansTables {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	added := gap{bytes.Clone(from), bytes.Clone(to)}
	list := slices.DeleteFunc(g.byTable[from[0]], func(known gap) bool { return added.has(known.from) })
	g.byTable[from[0]] = append(list[max(0, len(list)+1-gapsMax):], added)
}

// cut ends the gaps that have key before it.
func (g *gaps) cut(key []byte) {
	for i, known := range g.byTable[key[0]] {
		if known.has(key) {
			g.byTable[key[0]][i].to = bytes.Clone(key)
		}
	}
}
