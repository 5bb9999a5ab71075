// Package bytestream does the bookkeeping of a byte stream, the same at both
// ends: which bytes each end has, which may be dropped, and which have to be
// resent. It does no IO, reads no clock and takes no locks.
//
// A byte stream has two directions. In each, bytes are numbered from 0 for the
// life of the byte stream, across any number of connections and owners. A
// Sender keeps the bytes that the remote application has not acknowledged. A
// Receiver delivers each byte once and in order, despite retransmissions.
// Neither holds more than WindowBytes.
package bytestream

import "github.com/baton-cluster/baton/internal/wire"

const (
	// WindowBytes is how far a sender may be ahead of the remote application's
	// acknowledgement, and so bounds each end's buffer. It is part of the
	// protocol. It is not larger because a move transfers a window for each byte
	// stream of a session. At a round trip of 50 ms it allows 5 MB/s.
	WindowBytes = 256 << 10
	// ChunkBytesMax bounds a frame's payload: small enough that streams which
	// share a connection take turns.
	ChunkBytesMax = 32 << 10
	// ackEvery is how far an acknowledgement may lag behind: a quarter of the
	// window keeps the sender going.
	ackEvery = WindowBytes / 4
)

// Chunk is a run of bytes at an offset. Fin marks the end of the stream.
type Chunk struct {
	Offset uint64
	Data   []byte
	Fin    bool
}

func badRequest(format string, args ...any) error {
	return wire.Errorf(wire.Code_BAD_REQUEST, format, args...)
}
