package connlimit

import (
	"container/list"
	"log/slog"
	"sync/atomic"
	"time"
)

// pool is one part of a Budget, whose mutex guards it.
//
// An evicted holding keeps its memory until its owner has ended it, which may take seconds: a check of credentials may
// ignore its context, and QUIC cannot close a connection early in its handshake. Such bytes are "leaving". They are not
// evicted a second time, and have a limit of their own.
type pool struct {
	limits     Limits
	fileBytes  int // the least weight of a holding with a file descriptor
	lightBytes int
	patience   time.Duration // for rule 2 of Budget; 0 if that does not apply
	log        *slog.Logger

	bytes, leaving    int
	isCrowded         atomic.Bool // bytes exceeds half of the limit; it is read without the mutex
	byAge             list.List   // of the holdings that were not evicted, oldest first
	byUser, byAddress ranking
	shed              uint64
	nextWarning       time.Duration
}

func newPool(limits Limits, lightBytes int, log *slog.Logger) pool {
	var fileBytes int
	if limits.Files > 0 {
		fileBytes = limits.Bytes / limits.Files
	}
	return pool{limits: limits, fileBytes: fileBytes, lightBytes: max(lightBytes, 2*fileBytes), log: log}
}

// newcomerBytesMax keeps the last eighth of the pool for the growth of those who are in it.
func (p *pool) newcomerBytesMax() int { return p.limits.Bytes / 8 * 7 }

func (p *pool) stats() PoolStats {
	return PoolStats{Bytes: p.bytes + p.leaving, BytesMax: p.limits.Bytes, Shed: p.shed}
}

// weightOf returns what h counts in this pool at a size. A file descriptor counts its share of the pool's bytes, so that one
// sum bounds both resources.
func (p *pool) weightOf(h *Holding, bytes int64) int {
	if h.hasFile {
		return max(int(bytes), p.fileBytes)
	}
	return int(bytes)
}

func (p *pool) add(h *Holding) {
	h.pool.Store(p)
	h.counted.Store(h.bytes.Load())
	h.inPool = p.byAge.PushBack(h)
	h.inAddress = p.byAddress.list(h.address, h)
	if h.user != "" {
		h.inUser = p.byUser.list(h.user, h)
	}
	p.count(h, p.weightOf(h, h.counted.Load()))
}

func (p *pool) remove(h *Holding) {
	if !h.isEvicted {
		p.unlist(h)
	}
	p.count(h, -p.weightOf(h, h.counted.Load()))
	h.pool.Store(nil)
}

// unlist takes h out of the lists from which victims are chosen.
func (p *pool) unlist(h *Holding) {
	p.byAge.Remove(h.inPool)
	p.byAddress.unlist(h.address, h.inAddress)
	if h.user != "" {
		p.byUser.unlist(h.user, h.inUser)
	}
}

// recount counts the present size of h.
func (p *pool) recount(h *Holding) {
	now := h.bytes.Load()
	p.count(h, p.weightOf(h, now)-p.weightOf(h, h.counted.Swap(now)))
}

// count adds bytes of h to the sums.
func (p *pool) count(h *Holding, bytes int) {
	leaving := 0
	if h.isEvicted {
		leaving = bytes
		bytes = 0
	}
	p.bytes += bytes
	p.leaving += leaving
	p.isCrowded.Store(p.bytes > p.limits.Bytes/2)
	p.byAddress.count(h.address, bytes, leaving)
	if h.user != "" {
		p.byUser.count(h.user, bytes, leaving)
	}
}

// evictFor evicts holdings until the pool can take need bytes for who within limit. It reports false if who must give way.
func (p *pool) evictFor(who holder, need, limit int, now time.Duration) bool {
	if p.bytes+need > limit && p.byAddress.usageOf(who.address).leaving > 0 && !p.isLightUser(who) {
		return false // otherwise one address could fill the pool with holdings that are slow to leave
	}
	for p.bytes+need > limit {
		victim := p.chooseVictim(who, now)
		if victim == nil {
			return false
		}
		p.evict(victim, now)
	}
	return p.bytes+p.leaving+need <= p.limits.Bytes/2*3
}

// isLightUser reports whether who is a user that holds little, so that others at its address must not keep it out.
func (p *pool) isLightUser(who holder) bool {
	own := p.byUser.usageOf(who.user)
	return who.user != "" && own.leaving == 0 && own.bytes <= p.lightBytes
}

// chooseVictim returns the holding that gives way to who by the rules of Budget, or nil.
func (p *pool) chooseVictim(who holder, now time.Duration) *Holding {
	ownBytes := p.byAddress.usageOf(who.address).bytes
	if h := p.byUser.oldestOfHeaviest(max(2*p.byUser.usageOf(who.user).bytes, p.lightBytes)); h != nil {
		return h
	}
	if h := p.byAddress.oldestOfHeaviest(max(2*ownBytes, p.lightBytes)); h != nil {
		return h
	}
	if p.patience == 0 || p.byAge.Len() == 0 {
		return nil
	}
	oldest := p.byAge.Front().Value.(*Holding)
	if 2*p.byAddress.usageOf(oldest.address).bytes < ownBytes {
		oldest = p.byAddress.oldestOf(who.address)
	}
	if now-oldest.since < p.patience {
		return nil
	}
	return oldest
}

// evict turns the bytes of h into leaving bytes, and tells its owner to end it.
func (p *pool) evict(h *Holding, now time.Duration) {
	weight := p.weightOf(h, h.counted.Load())
	p.unlist(h)
	p.count(h, -weight)
	h.isEvicted = true
	p.count(h, weight)
	p.recordShed(h.holder, now)
	go h.evict()
}

func (p *pool) recordShed(who holder, now time.Duration) {
	p.shed++
	if now >= p.nextWarning {
		p.nextWarning = now + warnEvery
		p.log.Warn("clients hold all the memory or file descriptors that they may: the heaviest are refused or disconnected",
			"address", who.address, "identity", who.user, "limit_bytes", p.limits.Bytes, "limit_files", p.limits.Files)
	}
}
