package store

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// Each client instance has its own share of a session's reply cache. A client that does not
// acknowledge its replies delays only its own calls (P9).

// roomForReply reports whether the deduplication window w has room for one more reply of size
// bytes, once its replies below ack are dropped. grown is by how many bytes the row would
// grow.
func (r *row) roomForReply(w *window, ack uint64, size int) (grown int, ok bool) {
	trimmed, _ := w.findReply(max(w.ack, ack))
	dropped, kept := w.replies[:trimmed], w.replies[trimmed:]
	bytesMax := wire.ReplyBytesMax
	if r.shared {
		bytesMax = wire.SharedReplyBytesMax
	}
	grown = size - replyBytes(dropped) + (1-len(dropped))*wire.EntryOverheadBytes
	return grown, len(kept) < wire.RepliesMax && replyBytes(kept)+size <= bytesMax
}

func replyBytes(replies []cachedReply) (n int) {
	for i := range replies {
		n += replies[i].size()
	}
	return n
}

// windowsToEvict chooses detached clients whose deduplication windows must be evicted, so that
// the remaining replies of detached clients fit wire.DetachedReplyBytesMax. It begins with the
// largest window of the user who holds the most. The next request of an evicted client fails
// with CLIENT_GONE. freed is the number of bytes that the eviction releases.
func (s *Store) windowsToEvict(r *row) (clients []string, freed int) {
	if r.replyBytes <= wire.DetachedReplyBytesMax {
		return nil, 0
	}
	var detached []*window
	total, ofUser := 0, map[string]int{}
	for i := range r.windows {
		if w := &r.windows[i]; !r.isAttached(w.client) && !s.isWindowOfValidNode(w) {
			detached = append(detached, w)
			total += replyBytes(w.replies)
			ofUser[w.identity] += replyBytes(w.replies)
		}
	}
	for total > wire.DetachedReplyBytesMax {
		w := slices.MinFunc(detached, func(a, b *window) int {
			return cmp.Or(cmp.Compare(ofUser[b.identity], ofUser[a.identity]),
				cmp.Compare(replyBytes(b.replies), replyBytes(a.replies)), cmp.Compare(a.attached, b.attached))
		})
		detached = slices.DeleteFunc(detached, func(other *window) bool { return other == w })
		n := replyBytes(w.replies)
		total -= n
		ofUser[w.identity] -= n
		freed += windowBytes(w) + n + len(w.replies)*wire.EntryOverheadBytes
		clients = append(clients, w.client)
	}
	return clients, freed
}
