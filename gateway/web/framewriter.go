package web

import (
	"encoding/binary"
	"io"
	"net"
	"sync"
)

// Parts of a frame's header: RFC 6455, section 5.2.
const (
	finalBinary      = 0x82
	finalClose       = 0x88
	twoBytesFollow   = 126
	eightBytesFollow = 127
)

// frameWriter is the only writer of a WebSocket's connection. It notices the library's Close frame,
// after which no data frame may follow (RFC 6455, section 5.5.1).
type frameWriter struct {
	conn io.Writer

	mu     sync.Mutex
	rest   int // bytes remaining of the library's current frame
	closed bool
}

// Write is called by the WebSocket library, which flushes after each frame. So
// a frame begins with a Write that holds its whole header.
func (w *frameWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.rest == 0 {
		w.rest = frameBytes(b)
		w.closed = w.closed || b[0] == finalClose
	}
	w.rest -= len(b)
	return w.conn.Write(b)
}

// frameBytes returns the size of the unmasked frame that begins with b.
func frameBytes(b []byte) int {
	switch b[1] {
	case twoBytesFollow:
		return 4 + int(binary.BigEndian.Uint16(b[2:]))
	case eightBytesFollow:
		return 10 + int(binary.BigEndian.Uint64(b[2:]))
	}
	return 2 + int(b[1])
}

// writeSmall sends a message that fits a message buffer. It bypasses the
// library, whose overhead is a fifth of the system call's time.
func (w *frameWriter) writeSmall(b []byte) (int, error) {
	buf := messageBuffers.Get().(*[messageBufferBytes]byte)
	defer messageBuffers.Put(buf)
	frame := append(buf[:0], finalBinary)
	if len(b) < twoBytesFollow {
		frame = append(frame, byte(len(b)))
	} else {
		frame = binary.BigEndian.AppendUint16(append(frame, twoBytesFollow), uint16(len(b)))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return 0, net.ErrClosed
	}
	if _, err := w.conn.Write(append(frame, b...)); err != nil {
		return 0, err
	}
	return len(b), nil
}
