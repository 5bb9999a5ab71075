package bytestream

import (
	"encoding/binary"
	"io"

	"github.com/baton-cluster/baton/internal/wire"
)

// MessageBytesMax bounds a message on a byte stream. A message is written whole
// or not at all, and several fit in a window, so a reader can acknowledge a
// message while the next arrives.
const MessageBytesMax = WindowBytes/4 - messageHeaderBytes

// messageHeaderBytes precede each message: its length, big-endian.
const messageHeaderBytes = 4

// AppendMessage appends m with its length prefix. It fails with VALUE_TOO_LARGE
// if m exceeds MessageBytesMax.
func AppendMessage(dst, m []byte) ([]byte, error) {
	if len(m) > MessageBytesMax {
		return dst, wire.Errorf(
			wire.Code_VALUE_TOO_LARGE,
			"a message must have at most %d bytes, got %d: write it as plain bytes, or in parts",
			MessageBytesMax,
			len(m),
		)
	}
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(m))), m...), nil
}

// ReadMessage reads one message. It returns io.EOF between messages,
// io.ErrUnexpectedEOF within a message, VALUE_TOO_LARGE (before allocating) if
// the length exceeds MessageBytesMax, or r's error.
func ReadMessage(r io.Reader) ([]byte, error) {
	var header [messageHeaderBytes]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(header[:])
	if size > MessageBytesMax {
		return nil, wire.Errorf(
			wire.Code_VALUE_TOO_LARGE,
			"a message of %d bytes was announced, at most %d are allowed: are these messages?",
			size,
			MessageBytesMax,
		)
	}
	m := make([]byte, size)
	if _, err := io.ReadFull(r, m); err != nil {
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return nil, err
	}
	return m, nil
}
