package raftlog

import (
	"sync"

	"github.com/hashicorp/raft"
)

// logCacheEntries and logCacheBytes bound logCache.
const (
	logCacheEntries = 1024
	logCacheBytes   = 8 << 20
)

// logCache holds the newest entries, so that replication to followers need not
// read the disk.
type logCache struct {
	mu    sync.RWMutex
	ring  [logCacheEntries]*raft.Log
	low   uint64 // no entry below this index is in the cache
	high  uint64
	bytes int
}

func (c *logCache) get(index uint64, out *raft.Log) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	e := c.ring[index%logCacheEntries]
	if e == nil || e.Index != index {
		return false
	}
	*out = *e
	return true
}

func (c *logCache) put(logs []*raft.Log) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range logs {
		if len(e.Data) > logCacheBytes {
			continue
		}
		c.evict(c.ring[e.Index%logCacheEntries])
		kept := *e // e is part of raft's future, which holds the entry's results
		c.ring[e.Index%logCacheEntries] = &kept
		c.bytes += len(e.Data)
		c.high = e.Index
		if c.low == 0 || c.low > e.Index || e.Index-c.low >= logCacheEntries {
			c.low = e.Index - min(e.Index-1, logCacheEntries-1)
		}
		for c.bytes > logCacheBytes && c.low < c.high {
			c.evict(c.ring[c.low%logCacheEntries])
			c.low++
		}
	}
}

// evict drops an entry, which may be nil.
func (c *logCache) evict(e *raft.Log) {
	if e == nil {
		return
	}
	c.bytes -= len(e.Data)
	c.ring[e.Index%logCacheEntries] = nil
}

func (c *logCache) dropRange(lo, hi uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.ring {
		if e != nil && e.Index >= lo && e.Index <= hi {
			c.evict(e)
		}
	}
}
