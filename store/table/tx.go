package table

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
)

// scratchBytesMax bounds the buffer that a Tx keeps for encoding rows.
const scratchBytesMax = 64 << 10

// tally holds the hash and the charge of a set of rows. The hash is the xor of the rows' hashes, so a change costs
// as much as the changed row.
type tally struct{ hash, bytes uint64 }

// add adds a row to the set, or removes it if it is there. The charge of a removal is negative.
func (t *tally) add(key, value []byte, charge int) {
	t.addHashed(hashRow(key, HashValue(value)), charge)
}

// addHashed is add for a row with the given hashRow.
func (t *tally) addHashed(hash uint64, charge int) {
	t.hash ^= hash
	t.bytes += uint64(charge)
}

func hashRow(key []byte, valueHash uint64) uint64 {
	var pair [16]byte
	binary.LittleEndian.PutUint64(pair[:], xxhash.Sum64(key))
	binary.LittleEndian.PutUint64(pair[8:], valueHash)
	return xxhash.Sum64(pair[:])
}

// totals describes all rows that are in no space.
type totals struct {
	tally
	lastSpace uint64
}

func (t *totals) code(c *Coder) {
	c.Uint(&t.hash)
	c.Uint(&t.bytes)
	c.Uint(&t.lastSpace)
}

// Readable is a Reader, or a type that embeds one.
type Readable interface{ reader() *Reader }

// Writable is a Tx, or a type that embeds a Writable.
type Writable interface{ writer() *Tx }

// Reader reads the tables: those of a Tx between its changes, or those of a view.
type Reader struct {
	src    Source
	totals *totals
	caches *[256]map[string]any // decoded rows by table and key; nil in a view
	// decoded has the rows that Edit keeps. It is nil in a view.
	decoded *decodedRows
	// These are set only in the reader of the goroutine that uses the Tx.
	buffers *readBuffers
	sums    *decodedSums
}

// readBuffers holds the memory that the read of one row needs.
type readBuffers struct {
	key   [256]byte
	coder Coder
}

// keyBuffer returns an empty key for the next read, with room for n bytes or more.
func (r *Reader) keyBuffer(n int) Key {
	if r.buffers == nil {
		return make(Key, 0, n)
	}
	return r.buffers.key[:0]
}

func (r *Reader) coder() *Coder {
	if r.buffers == nil {
		return new(Coder)
	}
	return &r.buffers.coder
}

func (r *Reader) reader() *Reader { return r }

func (r *Reader) cacheOf(id byte) map[string]any {
	if r.caches == nil {
		return nil
	}
	return r.caches[id]
}

// Hash returns the hash of all rows.
func (r *Reader) Hash() uint64 { return r.totals.hash }

// Bytes returns the charge of all rows.
func (r *Reader) Bytes() uint64 { return r.totals.bytes }

// LastSpace returns the number of spaces that have been in use. It is part of the state.
func (r *Reader) LastSpace() uint64 { return r.totals.lastSpace }

// Tx changes the tables of an engine. Only one goroutine may use it at a time.
type Tx struct {
	r       Reader
	engine  Engine
	decoded decodedRows
	// nextExpiry holds for each table a time before which none of its rows expires.
	nextExpiry [256]uint64

	// Buffers that one change uses.
	key, fullKey Key
	value        []byte
	derived      [2]derived
	coder        Coder
	// The former value of a row in a space lies in spare, and is decoded into the row in former that has its table's id.
	spare  [blockBytesMax]byte
	former [256]any
}

// Open returns the tables of an engine, which is empty or holds the state at a commit. It reads only the totals and
// the cached tables.
func Open(e Engine) *Tx {
	tx := &Tx{engine: e, decoded: decodedRows{byKey: map[string]*decodedRow{}}, key: NewKey()}
	tx.r = Reader{src: e, totals: new(totals), caches: new([256]map[string]any), decoded: &tx.decoded, buffers: new(readBuffers)}
	tx.r.sums = &decodedSums{engine: e, byKey: map[string]*decodedSum{}}
	value, _ := e.Get(Key{totalsID})
	tx.r.totals.code(&Coder{decoding: true, buf: value})
	for _, t := range tables {
		t.fillCache(&tx.r)
	}
	return tx
}

func (tx *Tx) writer() *Tx { return tx }

// Reader returns the reader of the present state for the goroutine that uses tx.
func (tx *Tx) Reader() *Reader { return &tx.r }

// SharedReader returns a reader that several goroutines may use at once, between a commit and the next change.
func (tx *Tx) SharedReader() *Reader {
	return &Reader{src: tx.engine, totals: tx.r.totals, caches: tx.r.caches, decoded: &tx.decoded}
}

// Commit ends the changes of a log entry.
func (tx *Tx) Commit() {
	tx.r.sums.write()
	tx.coder = Coder{buf: tx.value[:0]}
	tx.r.totals.code(&tx.coder)
	tx.engine.Set(append(tx.key[:0], totalsID), tx.coder.buf)
	tx.engine.Commit()
	tx.r.buffers.coder = Coder{} // it may hold a large value that has been replaced
}

// View returns a reader of the state at the last commit, in constant time. It may be used while the tables change.
// The caller must close it.
func (tx *Tx) View() *Reader {
	totals := *tx.r.totals
	return &Reader{src: tx.engine.View(), totals: &totals}
}

// Close frees a reader that Tx.View has returned.
func (r *Reader) Close() { r.src.(View).Close() }

// Raw is a range of the engine's keys for state that keeps its own hash and writes its own snapshots.
type Raw struct {
	id     byte
	engine Engine
}

// DeclareRaw reserves an id, and returns the function that gives a Tx's range for it.
func DeclareRaw(id byte, name string) func(*Tx) Raw {
	claimID(id, name)
	return func(tx *Tx) Raw { return Raw{id, tx.engine} }
}

// Set stores a value.
func (r Raw) Set(key, value []byte) { r.engine.Set(append(Key{r.id}, key...), value) }

// Delete removes a key.
func (r Raw) Delete(key []byte) { r.engine.Delete(append(Key{r.id}, key...)) }

// Scan calls yield for each key in order, until it returns false.
func (r Raw) Scan(yield func(key, value []byte) bool) {
	Range{}.scan(r.engine, Key{r.id}, func(key Key, value []byte) bool { return yield(key, value) })
}
