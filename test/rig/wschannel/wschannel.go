// Package wschannel is the client's end of a WebSocket with a single channel, for tests and benchmarks that send frames of
// their own. sdk/CLIENT-PROTOCOL.md describes the records.
package wschannel

import (
	"bytes"
	"encoding/binary"
	"io"
	"math"
	"slices"

	"github.com/baton-cluster/baton/rpcnet"
)

// The kinds of records.
const (
	kindData = iota
	kindEnd
	kindCredit
	_
	kindHeartbeat
)

const (
	number        = 1     // of the channel
	headerBytes   = 1 + 4 // of a record, after its length
	dataBytesMax  = 16_375
	initialCredit = 64 << 10
)

func encodeRecord(kind byte, payload []byte) []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(headerBytes+len(payload)))
	b = binary.BigEndian.AppendUint32(append(b, kind), number)
	return append(b, payload...)
}

// Encode returns a record that carries data, which must fit into one record.
func Encode(data []byte) []byte { return encodeRecord(kindData, data) }

// EncodeFirst is Encode for the data that opens the channel. It also grants so much credit that only TCP holds the node back.
func EncodeFirst(data []byte) []byte {
	return slices.Concat(Encode(data), encodeRecord(kindCredit, binary.BigEndian.AppendUint32(nil, math.MaxUint32)))
}

// Heartbeat returns the record that a node sends every four seconds, and that a client sends back.
func Heartbeat() []byte { return []byte{0, 0, 0, headerBytes, kindHeartbeat, 0, 0, 0, 0} }

// Decode returns the data in a sequence of whole records.
func Decode(records []byte) (data []byte) {
	for len(records) > 0 {
		end := 4 + binary.BigEndian.Uint32(records)
		if records[4] == kindData {
			data = append(data, records[4+headerBytes:end]...)
		}
		records = records[end:]
	}
	return data
}

// Stream reads and writes the bytes of the channel. It is not safe for concurrent use.
type Stream struct {
	ws       io.ReadWriteCloser
	credit   int
	unread   bytes.Buffer
	isOpen   bool
	hasEnded bool
}

// New returns the channel of ws, which reads and writes the joined messages of a WebSocket. The first Write opens the channel.
func New(ws io.ReadWriteCloser) *Stream { return &Stream{ws: ws, credit: initialCredit} }

// Read returns io.EOF after the node has ended the channel.
func (s *Stream) Read(b []byte) (int, error) {
	for s.unread.Len() == 0 {
		if err := s.receiveRecord(); err != nil {
			return 0, err
		}
	}
	return s.unread.Read(b)
}

// Write reads from the WebSocket only while it waits for credit.
func (s *Stream) Write(b []byte) (sent int, err error) {
	for part := range slices.Chunk(b, dataBytesMax) {
		for s.credit < len(part) {
			if err := s.receiveRecord(); err != nil {
				return sent, err
			}
		}
		encode := Encode
		if !s.isOpen {
			encode = EncodeFirst
			s.isOpen = true
		}
		if _, err := s.ws.Write(encode(part)); err != nil {
			return sent, err
		}
		s.credit -= len(part)
		sent += len(part)
	}
	return sent, nil
}

// Close closes the WebSocket.
func (s *Stream) Close() error { return s.ws.Close() }

func (s *Stream) receiveRecord() error {
	if s.hasEnded {
		return io.EOF
	}
	b, err := rpcnet.ReadFrame(s.ws, headerBytes+dataBytesMax, nil)
	if err != nil {
		return err
	}
	switch b[0] {
	case kindData:
		s.unread.Write(b[headerBytes:])
	case kindCredit:
		s.credit += int(binary.BigEndian.Uint32(b[headerBytes:]))
	case kindHeartbeat:
		_, _ = s.ws.Write(Heartbeat()) // the next read reports a broken WebSocket
	case kindEnd:
		s.hasEnded = true
		_, _ = s.ws.Write(encodeRecord(kindEnd, nil)) // the node may have closed the WebSocket, too
	}
	return nil
}
