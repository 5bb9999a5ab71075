package rpcnet

import (
	"context"
	"errors"
	"os"
	"sync"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/quic-go/quic-go/qlogwriter"

	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// quic-go 0.67 keeps each STREAM frame in an entry of its own until it is read. A frame of pooledFrameBytes or more takes
// a whole packet buffer in addition, and a shorter one its length.
const (
	frameEntryBytes   = 96
	pooledFrameBytes  = 128
	packetBufferBytes = 1536
)

// unreadFrames counts the memory of the STREAM frames that QUIC has received for a client's connection, and that the
// server has not read. Flow control bounds only their data, which may be a hundredth of that memory.
//
// It learns of the frames as the connection's qlog trace, because quic-go reports them in no other way. It is safe for
// concurrent use.
type unreadFrames struct {
	holding *connlimit.Holding

	mu      sync.Mutex
	streams map[quic.StreamID]*unreadStream
	nextID  quic.StreamID // streams with lower ids were passed to track
}

// unreadStream is the part of unreadFrames for one stream.
type unreadStream struct {
	frames []unreadFrame // in the order of their arrival
	offset int64         // of the next byte to read
	// QUIC drops the stream when both ends are done with it.
	isClientDone, isServerDone bool
}

type unreadFrame struct {
	end   int64 // the offset after its data
	bytes int   // of memory
}

// traceUnreadFrames is a quic.Config.Tracer for the connections of admitBeforeHandshake.
func traceUnreadFrames(ctx context.Context, _ bool, _ quic.ConnectionID) qlogwriter.Trace {
	h := ctx.Value(handshakeKey{}).(*handshake)
	h.unread = &unreadFrames{holding: h.holding, streams: map[quic.StreamID]*unreadStream{}}
	return h.unread
}

// AddProducer implements qlogwriter.Trace.
func (u *unreadFrames) AddProducer() qlogwriter.Recorder { return u }

// Close implements qlogwriter.Recorder.
func (u *unreadFrames) Close() error { return nil }

// RecordEvent implements qlogwriter.Recorder. QUIC reports a packet after it has handled the frames, so they may be read already.
func (u *unreadFrames) RecordEvent(e qlogwriter.Event) {
	packet, ok := e.(qlog.PacketReceived)
	if !ok || !u.holding.IsCounted() {
		return
	}
	for _, frame := range packet.Frames {
		switch f := frame.Frame.(type) {
		case *qlog.StreamFrame:
			u.update(f.StreamID, func(s *unreadStream) int { return s.addFrame(f) })
		case *qlog.ResetStreamFrame:
			u.update(f.StreamID, func(s *unreadStream) int {
				s.isClientDone = true
				return 0
			})
		}
	}
}

// update calls change for a stream, unless QUIC has dropped it. change returns by how many bytes the memory has grown.
func (u *unreadFrames) update(id quic.StreamID, change func(*unreadStream) int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	s := u.streams[id]
	if s == nil {
		if id < u.nextID {
			return
		}
		s = new(unreadStream)
		u.streams[id] = s
	}
	bytes := change(s)
	if s.isServerDone && (s.isClientDone || !u.holding.IsCounted()) {
		for _, f := range s.frames {
			bytes -= f.bytes
		}
		delete(u.streams, id)
	}
	u.holding.Grow(bytes)
}

// addFrame returns the memory that QUIC holds for a frame that has arrived.
func (s *unreadStream) addFrame(f *qlog.StreamFrame) (bytes int) {
	s.isClientDone = s.isClientDone || f.Fin
	end := f.Offset + f.Length
	if end <= s.offset {
		return 0
	}
	bytes = frameEntryBytes + packetBufferBytes
	if f.Length < pooledFrameBytes {
		bytes = frameEntryBytes + int(f.Length)
	}
	s.frames = append(s.frames, unreadFrame{end, bytes})
	return bytes
}

// advance records that n bytes were read, and returns the memory that this has freed.
func (s *unreadStream) advance(n int) (bytes int) {
	s.offset += int64(n)
	for len(s.frames) > 0 && s.frames[0].end <= s.offset {
		bytes += s.frames[0].bytes
		s.frames = s.frames[1:]
	}
	if len(s.frames) == 0 {
		s.frames = nil
	}
	return bytes
}

// track returns a stream that reports its reads to u. It must be called for each stream, in the order of acceptance. A nil
// unreadFrames returns qs.
func (u *unreadFrames) track(qs MuxStream) MuxStream {
	if u == nil || !u.holding.IsCounted() {
		return qs
	}
	stream := qs.(*quic.Stream)
	u.update(stream.StreamID(), func(*unreadStream) int {
		u.nextID = stream.StreamID() + 1
		return 0
	})
	return trackedStream{stream, u}
}

// trackedStream is the result of unreadFrames.track.
type trackedStream struct {
	*quic.Stream
	unread *unreadFrames
}

func (t trackedStream) Read(b []byte) (int, error) {
	n, err := t.Stream.Read(b)
	t.unread.update(t.StreamID(), func(s *unreadStream) int {
		s.isServerDone = s.isServerDone || err != nil && !errors.Is(err, os.ErrDeadlineExceeded)
		return -s.advance(n)
	})
	return n, err
}

func (t trackedStream) CancelRead(code quic.StreamErrorCode) {
	t.Stream.CancelRead(code)
	t.unread.update(t.StreamID(), func(s *unreadStream) int {
		s.isServerDone = true
		return 0
	})
}
