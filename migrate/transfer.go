package migrate

import (
	"math/bits"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// A sealed snapshot is sent in chunks. Most snapshots fit in one chunk and need a
// single round trip. A larger snapshot has a window of chunks in flight, which may
// arrive out of order or twice. The last chunk is held back until the target has all
// others, because its response carries the outcome of the pivot. After a broken
// connection the transfer resumes at the last acknowledged offset. A checksum of the
// complete snapshot distinguishes damage in transit from a snapshot that was sealed for
// another binding.
//
// Neither side does IO: package move makes the calls and bounds memory and time.

const (
	// ChunkBytes is the size of the chunks in which a move's source sends the sealed snapshot to the target. It is part
	// of the protocol, because both sides derive chunk numbers from it.
	ChunkBytes = 256 << 10
	// TransferWindow is the maximum number of unacknowledged chunks in one transfer. It
	// keeps a fast link busy without building a queue on a slow link.
	TransferWindow = 4
	// chunksMax is the most chunks that a snapshot may have, because Incoming records the received chunks in the bits
	// of a uint64.
	chunksMax = 64
)

// Compile-time check that the largest snapshot has at most chunksMax chunks.
var _ = [chunksMax - (SealedBytesMax+ChunkBytes-1)/ChunkBytes]struct{}{}

// Outgoing is the source's state while it sends one sealed snapshot to a move's target in chunks.
type Outgoing struct {
	migration uint64
	capture   uint32
	warm      [][]byte
	sealed    []byte
	sum       uint64
	// acked is the offset in sealed up to which the target has acknowledged all bytes.
	acked int
	next  int // offset of the first unsent byte
	ended bool
}

// NewOutgoing starts the transfer of a sealed snapshot. capture numbers the snapshots that the source has taken for
// this migration, from 1; the source takes another if the session has changed after the first. warm lists the client
// instances that the pivot is to attach at the target.
func NewOutgoing(migration uint64, capture uint32, warm [][]byte, sealed []byte) *Outgoing {
	return &Outgoing{migration: migration, capture: capture, warm: warm, sealed: sealed, sum: xxhash.Sum64(sealed)}
}

// FitsOneMessage reports whether the snapshot fits in one message.
func (o *Outgoing) FitsOneMessage() bool { return len(o.sealed) <= ChunkBytes }

// NextMessage returns the next message to send, or nil if the caller must wait for a response
// first.
func (o *Outgoing) NextMessage() *wire.TransferReq {
	last := (len(o.sealed) - 1) / ChunkBytes * ChunkBytes
	switch {
	case o.ended, o.next-o.acked >= TransferWindow*ChunkBytes, o.next >= last && o.acked < last:
		return nil
	}
	end := min(o.next+ChunkBytes, len(o.sealed))
	req := &wire.TransferReq{
		Migration: o.migration, Capture: o.capture, Total: uint64(len(o.sealed)), Sum: o.sum,
		Offset: uint64(o.next), Sealed: o.sealed[o.next:end],
	}
	o.next = end
	if end == len(o.sealed) {
		o.ended, req.Warm = true, o.warm
	}
	return req
}

// Ack records the target's acknowledgement. Its argument is the number of bytes that the target has, counted from the
// start of the snapshot without a gap. Ack reports whether the acknowledged offset has advanced.
func (o *Outgoing) Ack(received uint64) bool {
	n := int(min(received, uint64(len(o.sealed))))
	if n <= o.acked || n%ChunkBytes != 0 && n != len(o.sealed) {
		return false
	}
	o.acked = n
	o.next = max(o.next, n)
	return true
}

// RewindToAcked makes NextMessage go on from the acknowledged offset, after a request has failed. The chunks beyond
// that offset are sent again, and the target ignores those that it already has.
func (o *Outgoing) RewindToAcked() { o.next, o.ended = o.acked, false }

// Incoming is the target's state while it receives the chunks of one sealed snapshot from a move's source.
type Incoming struct {
	buf    []byte
	sum    uint64
	chunks uint64 // bit n is set if chunk n has arrived
}

// NewIncoming starts receiving the transfer that req belongs to. The caller must have
// reserved req.Total bytes of memory. Errors: SNAPSHOT_TOO_LARGE, BAD_REQUEST.
func NewIncoming(req *wire.TransferReq) (*Incoming, error) {
	switch {
	case req.GetTotal() > SealedBytesMax:
		return nil, wire.Errorf(
			wire.Code_SNAPSHOT_TOO_LARGE,
			"the snapshot has %d bytes, at most %d can move",
			req.GetTotal(),
			SealedBytesMax,
		)
	case req.GetTotal() == 0:
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "empty snapshot")
	}
	a := &Incoming{sum: req.GetSum()}
	if req.GetTotal() == uint64(len(req.GetSealed())) && len(req.GetSealed()) <= ChunkBytes {
		a.buf = req.GetSealed()
	} else {
		a.buf = make([]byte, req.GetTotal())
	}
	return a, nil
}

// AddChunk stores the chunk in req. It returns how many bytes have arrived, counted from the start of the snapshot
// without a gap. whole is true if the snapshot is complete and req has its last chunk; the caller must then propose the
// pivot. AddChunk fails with BAD_REQUEST if req is not a valid chunk of this transfer.
func (a *Incoming) AddChunk(req *wire.TransferReq) (received uint64, whole bool, err error) {
	total, at, n := uint64(len(a.buf)), req.GetOffset(), uint64(len(req.GetSealed()))
	isSameSnapshot := req.GetTotal() == total && req.GetSum() == a.sum
	isAligned := at%ChunkBytes == 0 || at == total
	hasChunkSize := at <= total && n == min(ChunkBytes, total-at)
	if !isSameSnapshot || !isAligned || !hasChunkSize {
		return 0, false, wire.Errorf(wire.Code_BAD_REQUEST, "invalid chunk: %d bytes at offset %d of %d", n, at, total)
	}
	if bit := uint64(1) << (at / ChunkBytes); n > 0 && a.chunks&bit == 0 {
		if len(a.buf) > ChunkBytes {
			copy(a.buf[at:], req.GetSealed())
		} else {
			a.buf = req.GetSealed()
		}
		a.chunks |= bit
	}
	received = min(uint64(bits.TrailingZeros64(^a.chunks))*ChunkBytes, total)
	return received, received == total && at+n == total, nil
}

// VerifiedSnapshot returns the complete snapshot, or SNAPSHOT_BAD if its checksum is wrong.
func (a *Incoming) VerifiedSnapshot() ([]byte, error) {
	if sum := xxhash.Sum64(a.buf); sum != a.sum {
		return nil, wire.Errorf(wire.Code_SNAPSHOT_BAD, "the snapshot was damaged in transit: checksum %016x, want %016x", sum, a.sum)
	}
	return a.buf, nil
}
