package table

import (
	"bytes"
	"slices"

	"github.com/cespare/xxhash/v2"
)

const (
	// summaryBytesMax bounds a summary with its key. A larger one would save too little for its memory.
	summaryBytesMax = 1 << 10
	// bucketBytesMean is the mean size of the buckets of a full cache, and bucketBytesMax bounds the search in one.
	bucketBytesMean = 2 << 10
	bucketBytesMax  = 4 * bucketBytesMean
	// bucketOverheadBytes is the size of a slice header.
	bucketOverheadBytes = 24
)

// SummaryStats describes the summaries of a Tx. The counts begin at Open.
type SummaryStats struct {
	Bytes, BytesMax int    // the memory that they take, and its limit
	Hits, Misses    uint64 // of Table.Recall
}

// summaryCache is a hash table of summaries by their engine keys. A bucket packs its entries as a block does, the oldest first,
// so the garbage collector has few objects to visit. It grows and shrinks with them, so the cache takes only the memory that
// it uses. A bucket that cannot grow drops its oldest entries. All bytes that an entry leaves are set to zero (P10).
type summaryCache struct {
	buckets [][]byte // nil until the first summary
	// vacated is the bucket of the last drop. It shrinks only at the next drop, because a new summary usually takes the space.
	vacated *[]byte
	SummaryStats
}

// bucketOf returns the bucket of a key. c.buckets must not be nil.
func (c *summaryCache) bucketOf(key []byte) *[]byte {
	return &c.buckets[xxhash.Sum64(key)%uint64(len(c.buckets))]
}

// findInBucket is like find, for entries that are not sorted.
func findInBucket(bucket, key []byte) (from, to int, value []byte) {
	for ; from < len(bucket); from = to {
		found, value, rest := cutEntry(bucket[from:])
		to = len(bucket) - len(rest)
		if bytes.Equal(found, key) {
			return from, to, value
		}
	}
	return from, from, nil
}

// get returns a copy of a key's summary. c may be nil.
func (c *summaryCache) get(key []byte) (summary []byte, ok bool) {
	if c == nil {
		return nil, false
	}
	if c.buckets != nil {
		if from, to, summary := findInBucket(*c.bucketOf(key), key); from < to {
			c.Hits++
			return bytes.Clone(summary), true
		}
	}
	c.Misses++
	return nil, false
}

func (c *summaryCache) drop(key []byte) {
	if c.buckets == nil {
		return
	}
	if last := c.vacated; last != nil && cap(*last) > 2*len(*last) {
		c.resize(last, len(*last))
	}
	bucket := c.bucketOf(key)
	from, to, _ := findInBucket(*bucket, key)
	*bucket = slices.Delete(*bucket, from, to) // it clears the freed bytes
	c.vacated = bucket
}

// add stores the summary of a key that has none, if there is room.
func (c *summaryCache) add(key, summary []byte) {
	size := uvarintLen(len(key)) + len(key) + uvarintLen(len(summary)) + len(summary)
	if size > summaryBytesMax {
		return
	}
	if c.buckets == nil {
		c.buckets = make([][]byte, max(c.BytesMax/bucketBytesMean, 1))
		c.Bytes = len(c.buckets) * bucketOverheadBytes
	}
	bucket := c.bucketOf(key)
	if needed := len(*bucket) + size; cap(*bucket) < needed && c.mayGrow(*bucket, needed) {
		c.resize(bucket, needed)
	}
	if cap(*bucket) < size {
		return
	}
	kept := *bucket
	for len(kept)+size > cap(*bucket) {
		_, _, kept = cutEntry(kept)
	}
	*bucket = slices.Delete(*bucket, 0, len(*bucket)-len(kept))
	*bucket = appendBytes(appendBytes(*bucket, key), summary)
}

// mayGrow reports whether a bucket may get a new size. The allocator rounds a size up by less than a quarter.
func (c *summaryCache) mayGrow(bucket []byte, size int) bool {
	return size <= bucketBytesMax && c.Bytes-cap(bucket)+size+size/4 <= c.BytesMax
}

// resize moves a bucket to new memory of at least the given size.
func (c *summaryCache) resize(bucket *[]byte, size int) {
	next := append(slices.Grow([]byte(nil), size), *bucket...)
	c.Bytes += cap(next) - cap(*bucket)
	clear(*bucket)
	*bucket = next
}
