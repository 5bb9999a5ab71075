// Package channels carries many streams over one ordered stream of bytes: the WebSocket of a client, or a connection
// between the management ports of two nodes. It has both ends of the protocol, and presents them to rpcnet like QUIC.
// The package is not a stable API.
//
// The bytes are records. A record has its length, a kind, the number of a channel, and a payload; numbers have four
// bytes, big-endian. Each channel is one stream, and only the end that has dialled, the client, opens channels.
//
// One goroutine reads a connection, and must never wait for the reader of a channel. So each end may send only as many
// bytes as it has credit for, and loses the connection if it sends more.
package channels

import (
	"encoding/binary"

	"github.com/baton-cluster/baton/rpcnet"
)

// The kinds of records.
const (
	// RecordData has bytes of the stream. With a number above all earlier ones, it opens a channel.
	RecordData = iota
	// RecordEnd is the sender's last record of a channel. Its receiver sends no more data.
	RecordEnd
	// RecordCredit allows the receiver to send as many more bytes as its payload says.
	RecordCredit
	// RecordPing asks for a sign of life. The node's response has one byte: 1 if it is in contact with a leader.
	RecordPing
	// RecordHeartbeat is a sign of life. A page answers the node's, because the timers of a hidden page are slow.
	RecordHeartbeat
)

// The sizes and limits of the protocol.
const (
	RecordHeaderBytes = 1 + 4 // after the length
	RecordDataMax     = 16<<10 - 4 - RecordHeaderBytes
	// A receiver sees only whole records, and 16 KiB take two seconds at 64 kbit/s. So on a line that may be slow, a record
	// has at most partBytes of data. The first of several is smaller still, and soon tells the receiver that more follows.
	partBytes, firstPartBytes = 4000, 1000
	// ClientCredit is a client's initial credit for a channel, and so bounds what the node buffers for it.
	ClientCredit = 64 << 10
	// NodeCredit is the node's initial credit. It bounds how long one channel delays the others on a slow network.
	NodeCredit = 256 << 10
	// PerWebSocketMax bounds the channels of a WebSocket.
	PerWebSocketMax = rpcnet.StreamsPerPageSession * rpcnet.StreamsPerConnMaxDefault
)

// AppendRecord appends a record of the channel id to b.
func AppendRecord(b []byte, kind byte, id uint32, payload []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(RecordHeaderBytes+len(payload)))
	return append(binary.BigEndian.AppendUint32(append(b, kind), id), payload...)
}
