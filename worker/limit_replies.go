package worker

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/semaphore"

	"github.com/baton-cluster/baton/internal/wire"
)

// Queries run side by side, and the size of a reply is known only when it exists. So a query reserves as much as its caller's
// recent replies from that method have had, and waits until there is room (P9).

const (
	// largeReplyBytes is the size from which a reply makes the next queries reserve, for largeReplyMemory.
	largeReplyBytes  = 8 << 10
	largeReplyMemory = time.Second
	// replyRoomBytes bounds the reservations of one caller for one method.
	replyRoomBytes = 16 << 20
)

// replyRooms has a room for each hash of a caller and a method. Its zero value is ready for use.
type replyRooms [256]replyRoom

type replyRoom struct {
	until atomic.Int64 // the time up to which bytes applies

	mu    sync.Mutex
	bytes int64
	free  *semaphore.Weighted // nil before the first large reply
}

// replyReservation is held from before a query's handler runs until its reply is sent. The zero value holds nothing.
type replyReservation struct {
	room  *replyRoom
	bytes int64
}

// reserve returns without a reservation if ctx ends.
func (rooms *replyRooms) reserve(ctx context.Context, who wire.CallerKey, method string, now time.Duration) replyReservation {
	room := &rooms[(xxhash.Sum64String(who.Name)^xxhash.Sum64String(method))%uint64(len(rooms))]
	if int64(now) >= room.until.Load() {
		return replyReservation{room: room}
	}
	room.mu.Lock()
	bytes := room.bytes
	room.mu.Unlock()
	if room.free.Acquire(ctx, bytes) != nil {
		bytes = 0
	}
	return replyReservation{room, bytes}
}

// observe records the size of the query's reply.
func (r replyReservation) observe(bytes int, now time.Duration) {
	if bytes < largeReplyBytes || r.room == nil {
		return
	}
	room := r.room
	room.mu.Lock()
	defer room.mu.Unlock()
	if room.free == nil {
		room.free = semaphore.NewWeighted(replyRoomBytes)
	}
	if size := int64(min(bytes, replyRoomBytes)); 2*size > room.bytes || int64(now) >= room.until.Load() {
		room.bytes = size
		room.until.Store(int64(now + largeReplyMemory))
	}
}

func (r replyReservation) release() {
	if r.bytes > 0 {
		r.room.free.Release(r.bytes)
	}
}
