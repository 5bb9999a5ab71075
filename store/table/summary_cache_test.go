package table

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
)

// checkMemory checks the count of the cache's bytes, its limit, and that the unused bytes are zero.
func checkMemory(t *testing.T, c *summaryCache) {
	t.Helper()
	total := len(c.buckets) * bucketOverheadBytes
	for _, bucket := range c.buckets {
		total += cap(bucket)
		if unused := bucket[len(bucket):cap(bucket)]; len(bytes.Trim(unused, "\x00")) > 0 {
			t.Fatalf("a bucket has the unused bytes %q", unused)
		}
	}
	if total != c.Bytes || total > c.BytesMax {
		t.Fatalf("the cache has %d bytes and counts %d, with a limit of %d", total, c.Bytes, c.BytesMax)
	}
}

// In the smallest cache all keys have the same bucket, as if their hashes were equal.
func TestSummaryCacheReturnsOnlyTheLastSummaryOfAKey(t *testing.T) {
	for _, limit := range []int{100, bucketBytesMean, 16 * bucketBytesMean} {
		rng, c, last := rand.New(rand.NewPCG(1, 1)), &summaryCache{SummaryStats: SummaryStats{BytesMax: limit}}, map[string][]byte{}
		for i := range 5000 {
			key := fmt.Append(nil, rng.IntN(100))
			if got, ok := c.get(key); ok && (last[string(key)] == nil || !bytes.Equal(got, last[string(key)])) {
				t.Fatalf("the key %s has the summary %q, want %q", key, got, last[string(key)])
			}
			c.drop(key)
			delete(last, string(key))
			if rng.IntN(4) > 0 {
				last[string(key)] = fmt.Appendf(nil, "%*d", 100+rng.IntN(summaryBytesMax), i)
				c.add(key, last[string(key)])
			}
			checkMemory(t, c)
		}
		if hasRoom := limit > summaryBytesMax; hasRoom != (c.Hits > 0) {
			t.Errorf("a cache of %d bytes had %d hits", limit, c.Hits)
		}
	}
}

func TestSummaryCacheTakesOnlyTheMemoryThatItUses(t *testing.T) {
	const limit, summaryBytes = 4 << 20, 300
	c := &summaryCache{SummaryStats: SummaryStats{BytesMax: limit}}
	key := func(i int) []byte { return fmt.Append(nil, i) }
	c.drop(key(0))
	if _, ok := c.get(key(0)); ok || c.Bytes != 0 {
		t.Errorf("an unused cache has %d bytes", c.Bytes)
	}
	const rows = limit / summaryBytes * 4 / 5
	const overhead = limit / bucketBytesMean * bucketOverheadBytes
	for i := range rows {
		c.add(key(i), make([]byte, summaryBytes))
		if c.Bytes > overhead+(i+1)*summaryBytes*5/4 {
			t.Fatalf("%d summaries take %d bytes", i+1, c.Bytes)
		}
	}
	for i := range rows {
		c.get(key(i))
		c.drop(key(i))
	}
	if c.Hits != rows || c.Bytes > overhead+bucketBytesMax {
		t.Errorf("%d of %d summaries were kept, and %d bytes remain without them", c.Hits, rows, c.Bytes)
	}
}
