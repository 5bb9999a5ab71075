package table

import (
	"bytes"
	"encoding/binary"
)

// Summary declares a short form of a table's rows, which lacks a large part that commands replace without reading it. A Tx
// remembers the summaries of the rows that it has stored, so that Recall needs no read from disk. Results are the same with
// and without summaries (D1). The table must be declared with Hot, and must not be InSpace.
type Summary[V any] struct {
	// Applies reports whether a row is worth a summary.
	Applies func(v *V) bool
	// Code encodes or decodes the summary of a row. The decoded row must have the charge, the index keys and the sums of
	// the whole row. Table.Code must fail for it until the missing part is replaced or read, so that it is never stored.
	Code func(v *V, c *Coder)
}

// summary is a Summary without its type parameter.
type summary struct {
	applies func(v any) bool
	code    func(v any, c *Coder)
}

// summarizedEngine is an Engine whose reads are slow enough for summaries. SummaryBytes bounds their memory.
type summarizedEngine interface{ SummaryBytes() int }

// summaryGuard is the Engine of a Tx that has summaries. Each change of a row passes through it, whatever its cause, and drops
// the row's summary. So a summary describes the row that the engine has now, and nothing that was deleted (D11). Discard needs
// no such step, because it removes only rows in spaces.
type summaryGuard struct {
	Engine
	summaries *summaryCache
	// absent is the last key of a table with summaries that Get has not found, until such a table changes. A command that adds
	// a row asks for it several times.
	absent Key
}

func hasSummaries(key []byte) bool { return byID[key[0]] != nil && byID[key[0]].summary != nil }

func (g *summaryGuard) drop(key []byte) {
	if hasSummaries(key) {
		g.summaries.drop(key)
		g.absent = g.absent[:0]
	}
}

func (g *summaryGuard) Get(key []byte) ([]byte, bool) {
	if bytes.Equal(key, g.absent) {
		return nil, false
	}
	value, ok := g.Engine.Get(key)
	if !ok && hasSummaries(key) {
		g.absent = append(g.absent[:0], key...)
	}
	return value, ok
}

func (g *summaryGuard) Swap(key, value, spare []byte) ([]byte, bool) {
	if bytes.Equal(key, g.absent) {
		g.Insert(key, value)
		return nil, false
	}
	g.drop(key)
	return g.Engine.Swap(key, value, spare)
}

func (g *summaryGuard) Take(key, spare []byte) ([]byte, bool) {
	g.drop(key)
	return g.Engine.Take(key, spare)
}

func (g *summaryGuard) Set(key, value []byte) {
	g.drop(key)
	g.Engine.Set(key, value)
}

func (g *summaryGuard) Insert(key, value []byte) {
	g.drop(key)
	g.Engine.Insert(key, value)
}

func (g *summaryGuard) Delete(key []byte) {
	g.drop(key)
	g.Engine.Delete(key)
}

// beginSummaries gives a new Tx its cache of summaries, if the engine asks for one.
func (tx *Tx) beginSummaries() {
	if e, ok := tx.engine.(summarizedEngine); ok && e.SummaryBytes() > 0 {
		tx.summaries = &summaryCache{SummaryStats: SummaryStats{BytesMax: e.SummaryBytes()}}
		tx.engine = &summaryGuard{Engine: tx.engine, summaries: tx.summaries}
	}
}

// SummaryStats describes the summaries of tx. It counts as a read.
func (tx *Tx) SummaryStats() SummaryStats {
	if tx.summaries == nil {
		return SummaryStats{}
	}
	return tx.summaries.SummaryStats
}

// summaryHashBytes is the size of the row's hash, which follows the row's fields in a summary.
const summaryHashBytes = 8

func (t *schema) isSummarized(tx *Tx, v any) bool {
	return t.summary != nil && tx.summaries != nil && t.summary.applies(v)
}

// summarize remembers the row v, which has just been stored under tx.fullKey with the given hash.
func (t *schema) summarize(tx *Tx, v any, hash uint64) {
	c := &tx.coder
	*c = Coder{buf: tx.value.Take()}
	t.summary.code(v, c)
	tx.summaries.add(tx.fullKey, binary.LittleEndian.AppendUint64(c.buf[:c.at], hash))
}

// Recall prepares a command that is likely to replace the part of a row that its summary lacks. Until EndRecall, or until
// the row changes, Edit and Peek return the row as Summary.Code has decoded it. Without a summary they return the whole
// row, which is then read only once. Get always reads the whole row.
func (t *Table[V]) Recall(w Writable, key Key) { t.schema.recall(w.writer(), key) }

// EndRecall ends the effect of Recall. Call it when the command ends.
func (tx *Tx) EndRecall() { tx.decoded.recalled.row = nil }

func (t *schema) recall(tx *Tx, key Key) {
	tx.EndRecall()
	d := &tx.decoded
	d.recalledKey = t.in(nil).fullKey(d.recalledKey[:0], key)
	if d.find(d.recalledKey) != nil {
		return
	}
	var hash uint64
	v := t.reusedRow(tx)
	if encoded, ok := tx.summaries.get(d.recalledKey); ok {
		end := len(encoded) - summaryHashBytes
		tx.coder = Coder{decoding: true, buf: encoded[:end], key: d.recalledKey[1:]}
		t.summary.code(v, &tx.coder)
		hash = binary.LittleEndian.Uint64(encoded[end:])
	} else if value, ok := tx.engine.Get(d.recalledKey); ok {
		t.mustDecodeInto(v, &tx.coder, d.recalledKey[1:], value)
		hash = hashRow(d.recalledKey, HashValue(value))
	} else {
		return
	}
	d.recalled = t.describe(tx, d.recalledKey, v, hash, d.recalled.derived)
}
