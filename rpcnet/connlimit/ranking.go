package connlimit

import (
	"container/heap"
	"container/list"
)

// usage is what one address or user holds in a pool.
type usage struct{ bytes, leaving int }

// ranking orders the addresses or the users of a pool by their bytes. The zero value is empty.
type ranking struct {
	byKey map[string]*rank
	heap  rankHeap
}

// rank is one address or user.
type rank struct {
	usage
	holdings list.List // that were not evicted, oldest first
	index    int       // in the heap
}

// rankOf returns the rank of a key, and adds it if necessary.
func (r *ranking) rankOf(key string) *rank {
	k := r.byKey[key]
	if k == nil {
		if r.byKey == nil {
			r.byKey = map[string]*rank{}
		}
		k = &rank{}
		r.byKey[key] = k
		heap.Push(&r.heap, k)
	}
	return k
}

func (r *ranking) list(key string, h *Holding) *list.Element {
	return r.rankOf(key).holdings.PushBack(h)
}

func (r *ranking) unlist(key string, e *list.Element) { r.byKey[key].holdings.Remove(e) }

// count adds to the usage of a key, and forgets a key that has nothing left.
func (r *ranking) count(key string, bytes, leaving int) {
	k := r.rankOf(key)
	k.bytes += bytes
	k.leaving += leaving
	if k.usage == (usage{}) && k.holdings.Len() == 0 {
		heap.Remove(&r.heap, k.index)
		delete(r.byKey, key)
	} else {
		heap.Fix(&r.heap, k.index)
	}
}

func (r *ranking) usageOf(key string) usage {
	if k := r.byKey[key]; k != nil {
		return k.usage
	}
	return usage{}
}

// oldestOf returns the oldest holding of a key that holds some bytes.
func (r *ranking) oldestOf(key string) *Holding {
	return r.byKey[key].holdings.Front().Value.(*Holding)
}

// oldestOfHeaviest returns the oldest holding of the heaviest key, or nil unless that holds more than bytesMin.
func (r *ranking) oldestOfHeaviest(bytesMin int) *Holding {
	if len(r.heap) == 0 || r.heap[0].bytes <= bytesMin {
		return nil
	}
	return r.heap[0].holdings.Front().Value.(*Holding)
}

// rankHeap implements heap.Interface, with the heaviest rank first.
type rankHeap []*rank

func (h rankHeap) Len() int           { return len(h) }
func (h rankHeap) Less(i, j int) bool { return h[i].bytes > h[j].bytes }

func (h rankHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index = i
	h[j].index = j
}

func (h *rankHeap) Push(x any) {
	k := x.(*rank)
	k.index = len(*h)
	*h = append(*h, k)
}

func (h *rankHeap) Pop() any {
	last := len(*h) - 1
	k := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return k
}
