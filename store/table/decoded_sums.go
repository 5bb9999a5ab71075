package table

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"
)

// decodedSumsMax is the most entries that the cache decodedSums holds. They take about 2 MiB.
const decodedSumsMax = 1 << 14

// decodedSums is a write-back cache for the entries of all Sums. The commands of one log entry mostly change the same
// sums, so the changes are collected here, and written to the engine once, at the commit. Results are the same whether
// or not a sum is cached.
type decodedSums struct {
	engine  Engine
	byKey   map[string]*decodedSum // by the key in the engine
	changed []*decodedSum
	value   [len(Counts{}) * binary.MaxVarintLen64]byte // the buffer of writeSum
}

type decodedSum struct {
	key Key
	// counts is the current value of the sum, and stored is the value that the engine has.
	counts, stored Counts
	isChanged      bool // the sum is in the list of changed sums
}

func (d *decodedSums) isFull() bool { return len(d.byKey) >= decodedSumsMax }

// find returns the sum with the given engine key, from the cache or else from the engine. It adds the sum to the cache
// unless the cache is full. It does not change the engine.
func (d *decodedSums) find(key Key) *decodedSum {
	sum := d.byKey[string(key)]
	if sum != nil {
		return sum
	}
	value, _ := d.engine.Get(key)
	counts := decodeCounts(value)
	sum = &decodedSum{key: slices.Clone(key), counts: counts, stored: counts}
	if !d.isFull() {
		d.byKey[string(key)] = sum
	}
	return sum
}

// add adds plus to the sum at key, and subtracts minus. It does nothing if key is nil.
func (d *decodedSums) add(key Key, plus, minus Counts) {
	if key == nil || plus == minus {
		return
	}
	if d.isFull() {
		d.write()
	}
	sum := d.find(key)
	for i := range sum.counts {
		sum.counts[i] += plus[i] - minus[i]
	}
	if !sum.isChanged {
		sum.isChanged = true
		d.changed = append(d.changed, sum)
	}
}

// write writes the changed sums to the engine. If the cache is full, it then empties the cache.
func (d *decodedSums) write() {
	for _, sum := range d.changed {
		d.writeSum(sum)
		sum.stored = sum.counts
		sum.isChanged = false
	}
	clear(d.changed)
	d.changed = d.changed[:0]
	if d.isFull() {
		clear(d.byKey)
	}
}

func (d *decodedSums) writeSum(sum *decodedSum) {
	switch {
	case sum.counts == sum.stored:
	case sum.counts == Counts{}:
		d.engine.Delete(sum.key)
	case sum.stored == Counts{}:
		d.engine.Insert(sum.key, encodeCounts(d.value[:0], sum.counts))
	default:
		d.engine.Set(sum.key, encodeCounts(d.value[:0], sum.counts))
	}
}

// hasChanged reports whether the Sum with the given id has changes that are not yet written to the engine.
func (d *decodedSums) hasChanged(id byte) bool {
	return slices.ContainsFunc(d.changed, func(sum *decodedSum) bool { return sum.key[0] == id })
}

// scan implements Sum.Scan for a Sum that has unwritten changes: it merges the changes with the entries in the engine.
// It cannot write the changes first, because its caller may be inside another scan, during which the engine must not
// change.
func (d *decodedSums) scan(id byte, keys Range, yield func(Key, Counts) bool) {
	sums := map[string]Counts{}
	keys.scan(d.engine, Key{id}, func(rest Key, value []byte) bool {
		sums[string(rest)] = decodeCounts(value)
		return true
	})
	prefix := string(append(Key{id}, keys.Prefix...))
	for _, sum := range d.changed {
		if rest, ok := strings.CutPrefix(string(sum.key), prefix); ok && rest >= string(keys.From) {
			sums[rest] = sum.counts
		}
	}
	for _, key := range slices.Sorted(maps.Keys(sums)) {
		if sums[key] != (Counts{}) && !yield(Key(key), sums[key]) {
			return
		}
	}
}
