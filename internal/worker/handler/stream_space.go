package handler

import (
	"math"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The messages for a stream's client count as items of the session until the client has them. So a session that is full
// cannot send. That matters most if an app feeds the streams from its memory: a refused Write costs the app that memory,
// and its users must load their document before they can delete from it. Two rules keep such a session usable:
//
//  1. The messages of its clients must leave StreamReserveBytes free; see StreamSpace.CheckGrowth.
//  2. Each run tells the app how much it may send; see StreamSpace.Sendable. The app keeps the rest queued.

// StreamReserveBytes is the space that the messages of clients leave free for the answers. Half of it holds the largest
// part into which an SDK cuts a long message.
const StreamReserveBytes = 512 << 10

// StreamSpace describes how much space a session has for the messages of its streams. All sizes are in bytes.
type StreamSpace struct {
	Stored    int64     // the state, and all items but those of streams
	InTransit int64     // the items of streams
	Free      int64     // by how much Stored could grow if InTransit were 0; negative if a limit is exceeded
	Limit     wire.Code // the code with which the log refuses more than that
}

// MeasureStreamSpace returns the space of a session that has the given state size and collections. Those may be newer
// than the replica. The usage of other sessions is as old as the replica, so the result is an estimate.
func MeasureStreamSpace(replica *store.Reader, session string, stateBytes int, collections []*wire.Collection) StreamSpace {
	space := countStreamSpace(stateBytes, collections)
	space.Free = math.MaxInt64
	if s := replica.Header(session); s != nil {
		capacity, limit := replica.Capacity(s)
		space.Free = capacity - space.Stored
		space.Limit = limit
	}
	return space
}

func countStreamSpace(stateBytes int, collections []*wire.Collection) StreamSpace {
	space := StreamSpace{Stored: int64(stateBytes)}
	for _, c := range collections {
		if wire.IsStreamList(c.GetName()) {
			space.InTransit += int64(c.GetBytes())
		} else {
			space.Stored += int64(c.GetBytes())
		}
	}
	return space
}

// Sendable returns how many bytes may be added to the streams now. Streams take only half of the free space, so that
// they leave space for the handlers' other changes, and for errors of the estimate.
func (s StreamSpace) Sendable() int64 { return max(0, s.Free/2-s.InTransit) }

// IsScarce reports whether the streams hold more than they may still add.
func (s StreamSpace) IsScarce() bool { return s.InTransit > s.Sendable() }

// CheckGrowth fails with s.Limit if the transaction has made the session larger than it was when s was measured, and
// leaves less than StreamReserveBytes free.
func (s StreamSpace) CheckGrowth(tx *Tx) error {
	grown := countStreamSpace(tx.StateBytes(), tx.View().Collections()).Stored - s.Stored
	if grown <= 0 || s.Free-grown >= StreamReserveBytes {
		return nil
	}
	return wire.Errorf(
		s.Limit,
		"the session is full, except for %d bytes that its streams need: delete something first",
		StreamReserveBytes,
	)
}

// StateBytes returns the size of the session's state, with all uncommitted changes.
func (tx *Tx) StateBytes() int {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.over.bytes
}
