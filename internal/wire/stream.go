package wire

import (
	"strings"
	"time"
	"unicode/utf8"
)

// StreamOpenPrefix, followed by a stream's name, is the method that a client calls to open a stream. The payload is the
// argument of the open hook, and the reply is the stream's id.
const StreamOpenPrefix = "baton.stream.open/"

// Limits of streams.
const (
	// StreamIDBytes is the length of a stream's id, which consists of hexadecimal digits.
	StreamIDBytes = 24
	// StreamsPerSessionMax and StreamsPerMemberMax bound the streams whose clients may still read from them.
	StreamsPerSessionMax = 128
	StreamsPerMemberMax  = 16
	// StreamDataBytesMax bounds the data that handlers keep with a stream.
	StreamDataBytesMax = 4 << 10
	// StreamRecordBytes is what a stream's record counts towards StateBytesMax, whatever its size. So a stream can
	// close in a session that is full.
	StreamRecordBytes = 512
	// StreamEndTextBytesMax bounds StreamEnd.message.
	StreamEndTextBytesMax = 256
	// StreamInputBytesMax bounds a message of a client or of a task.
	StreamInputBytesMax = 1000 << 10
	// StreamOutputBytesMax bounds a message that a client accepts.
	StreamOutputBytesMax = 32 << 20
	// StreamPieceBytesMax bounds the payload of a StreamPiece in a stream's list.
	StreamPieceBytesMax = 256 << 10
	// StreamWriteBytesMax bounds what one Write adds to the lists of all streams, with a shared value counted for each
	// of its items.
	StreamWriteBytesMax = 16 << 20

	// StreamBacklogHigh is the size of a stream's list above which tasks and the client's messages wait. Above
	// StreamBacklogMax the stream closes, and above SessionBacklogMax for all lists the one with the largest does.
	StreamBacklogHigh = 1 << 20
	StreamBacklogMax  = 8 << 20
	SessionBacklogMax = 64 << 20
	// StreamShedBytesMin is the smallest list for which a stream closes when its session or its reader lacks space.
	StreamShedBytesMin = 256 << 10

	// StreamAbsenceMax is how long an owner waits for the client of a stream before it closes the stream.
	StreamAbsenceMax = time.Minute
	// StreamRetention is how long the session then keeps the stream's messages and its end for that client.
	StreamRetention = time.Hour
)

// Flow control of streams. Sizes are those that StreamPiece.Cost returns.
const (
	// StreamInputWindow limits a client: it sends a message of a stream only while those that it has sent, and that are
	// not taken yet, are smaller together.
	StreamInputWindow = 256 << 10
	// StreamInputMessagesMax also limits a client: it has at most so many messages of a stream on their way. A node
	// paces a user's frames in their order, so more would delay the client's calls.
	StreamInputMessagesMax = 256
	// StreamOutputWindow limits the owner: it sends a piece only while the unacknowledged pieces of all streams of the
	// attachment are smaller together.
	StreamOutputWindow = 1 << 20
	// StreamAckBytes is the size of the pieces of one stream after which a client must acknowledge them. So the pieces
	// that all its streams leave unacknowledged fill half of StreamOutputWindow at most.
	StreamAckBytes = StreamOutputWindow / 2 / StreamsPerMemberMax
	// StreamUnreadBytesMax is the size of a stream's whole messages that wait for the client's application, at which the
	// client pauses the stream.
	StreamUnreadBytesMax = 1 << 20

	pieceOverheadBytes = 128
)

const streamListPrefix = "stream:"

// StreamList returns the name of the list that holds a stream's pieces until its client has them.
func StreamList(id string) string { return streamListPrefix + id }

// IsStreamList reports whether a collection belongs to a stream.
func IsStreamList(name string) bool { return strings.HasPrefix(name, streamListPrefix) }

// StreamFormat says how the payload of a stream's message is to be read.
type StreamFormat byte

// The formats of messages.
const (
	StreamJSON StreamFormat = iota
	StreamText              // UTF-8
	StreamBinary
	// StreamInputEnd is no message. A client sends it in the place of one, to end its messages.
	StreamInputEnd
)

// StreamPiece is a message of a stream, or a part of one: a byte with the StreamFormat, and then the payload. The
// highest bit of the first byte is set if the message continues in the next piece.
type StreamPiece []byte

const pieceContinues = 0x80

// NewStreamPiece returns a piece with a copy of the payload.
func NewStreamPiece(format StreamFormat, payload []byte, continues bool) StreamPiece {
	p := make(StreamPiece, 1+len(payload))
	p[0] = byte(format)
	if continues {
		p[0] |= pieceContinues
	}
	copy(p[1:], payload)
	return p
}

// Format returns the format of the piece's message. Like Payload and Continues, it panics for an empty piece.
func (p StreamPiece) Format() StreamFormat { return StreamFormat(p[0] &^ pieceContinues) }

// Payload returns the piece's part of its message.
func (p StreamPiece) Payload() []byte { return p[1:] }

// Continues reports whether the piece's message continues in the next piece.
func (p StreamPiece) Continues() bool { return p[0]&pieceContinues != 0 }

// Cost returns the size with which the piece counts in flow control: its length plus 128.
func (p StreamPiece) Cost() int { return len(p) + pieceOverheadBytes }

// CheckInput returns an error unless the piece is one that a client or a task may send: a whole message of at most
// StreamInputBytesMax bytes, or the end of the messages. It fails with BAD_REQUEST, VALUE_TOO_LARGE or BAD_PAYLOAD.
func (p StreamPiece) CheckInput() error {
	switch {
	case len(p) == 0 || p.Continues() || p.Format() > StreamInputEnd:
		return Errorf(Code_BAD_REQUEST, "a message of a stream must be whole, and begin with its format")
	case len(p.Payload()) > StreamInputBytesMax:
		return Errorf(Code_VALUE_TOO_LARGE, "a message has at most %d bytes, not %d: send it in parts", StreamInputBytesMax, len(p)-1)
	case p.Format() == StreamText && !utf8.Valid(p.Payload()):
		return Errorf(Code_BAD_PAYLOAD, "a message of text must be UTF-8: send other data as bytes")
	}
	return nil
}

// IsStreamStatus reports whether a side may close a stream with the status: 0 for none, or a close code that an endpoint
// of a WebSocket may send (RFC 6455, section 7.4).
func IsStreamStatus(status uint32) bool {
	return status == 0 || 1000 <= status && status <= 1014 && (status < 1004 || status > 1006) || 3000 <= status && status <= 4999
}

// Err returns the error with which the stream has closed, or nil if it has closed cleanly.
func (e *StreamEnd) Err() error {
	if e.GetCode() == Code_OK {
		return nil
	}
	return &Error{Code: e.GetCode(), Message: e.GetMessage()}
}

// Label returns the name under which hooks and metrics know the reason, such as "too_slow".
func (r StreamEnd_Reason) Label() string {
	return strings.ToLower(strings.TrimPrefix(r.String(), "REASON_"))
}

// Life returns the life of the session in which the stream was opened.
func (r *StreamRecord) Life() Life { return Life{r.GetFirstEpoch(), r.GetRecovery()} }

// Client returns the tab to which the stream belongs.
func (r *StreamRecord) Client() Tab { return Tab{ID: r.GetTab(), Identity: r.GetIdentity()} }

// AwaitsHook reports whether the stream has closed, and its close hook has yet to take effect.
func (r *StreamRecord) AwaitsHook() bool { return r.GetEnd() != nil && !r.GetHookRan() }
