// Package answers remembers what the leader has read without an owner: logins, and the replies to kv.all. Nothing has to tell it
// of a change, because an answer is valid only under the stamp that its session had before it was read (U4). The package is not
// a stable API.
package answers

import (
	"strings"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// overheadBytes is the memory of an answer beside its data and its session's id.
	overheadBytes = 528
	// answerBytesMax keeps a few large sessions from displacing all others.
	answerBytesMax = 64 << 10
	// loadsMax keeps a disk busy, and bounds a token's large answers that are half made, and so not counted anywhere (P9).
	loadsMax = 8
)

// Stamp is that of keyread.Service.
type Stamp = [3]uint64

// Answer is what was read of one session.
type Answer struct {
	Stamp Stamp
	// UntilUS is the log time at which the session times out, or a read must restart its TTL.
	UntilUS uint64
	// Value must not change any more. Bytes is the size of the data that it holds.
	Value any
	Bytes int
}

func sizeOf(session string, dataBytes int) int { return overheadBytes + len(session) + dataBytes }

// Cache is safe for concurrent use.
type Cache struct {
	bytesMax int
	loads    [256]chan struct{} // by the first byte of a token's hash

	mu        sync.Mutex
	bySession map[string]Answer
	bytes     int
}

// New returns a Cache that takes at most so many bytes.
func New(bytesMax int) *Cache {
	c := &Cache{bytesMax: bytesMax}
	for i := range c.loads {
		c.loads[i] = make(chan struct{}, loadsMax)
	}
	return c
}

// Load runs read, which reads the answer to req from the database, once few enough other requests of its token do.
func (c *Cache) Load(req *wire.UnownedReq, read func()) {
	loads := c.loads[0]
	if hash := req.GetCall().GetCaller().GetTokenHash(); len(hash) > 0 {
		loads = c.loads[hash[0]]
	}
	loads <- struct{}{}
	defer func() { <-loads }()
	read()
}

// Recall returns the value of the answer for a session that has the given stamp at the log time nowUS, or nil.
func (c *Cache) Recall(session string, stamp Stamp, nowUS uint64) any {
	c.mu.Lock()
	a := c.bySession[session]
	c.mu.Unlock()
	if a.Stamp != stamp || nowUS >= a.UntilUS {
		return nil
	}
	return a.Value
}

// Accepts reports whether Remember would keep an answer with so many bytes of data.
func (c *Cache) Accepts(session string, dataBytes int) bool {
	return sizeOf(session, dataBytes) <= min(answerBytesMax, c.bytesMax)
}

// Remember adds an answer. If there is no space, it drops others at random.
func (c *Cache) Remember(session string, a Answer) {
	if !c.Accepts(session, a.Bytes) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.bySession == nil {
		c.bySession = map[string]Answer{}
	}
	c.dropLocked(session)
	c.bySession[strings.Clone(session)] = a
	c.bytes += sizeOf(session, a.Bytes)
	for c.bytes > c.bytesMax {
		for victim := range c.bySession {
			c.dropLocked(victim)
			break
		}
	}
}

// Drop frees the answer for a session that has been found to be gone, or that is about to change.
func (c *Cache) Drop(session string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropLocked(session)
}

func (c *Cache) dropLocked(session string) {
	if a, isKnown := c.bySession[session]; isKnown {
		c.bytes -= sizeOf(session, a.Bytes)
		delete(c.bySession, session)
	}
}

// Clear frees all answers. An erasure calls it, so that no deleted value stays in memory (P10).
func (c *Cache) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bySession = nil
	c.bytes = 0
}

// Bytes returns the memory that the answers take.
func (c *Cache) Bytes() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes
}
