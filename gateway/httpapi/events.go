package httpapi

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/topic"
)

const (
	// retryMSMin is the lowest delay before a client reconnects, and retryMSSpread the range of the
	// random addition that spreads the clients of a lost node.
	retryMSMin    = 250
	retryMSSpread = 500
	// textPieceBytes is how much of a text is escaped at a time.
	textPieceBytes = 4 << 10
)

// eventWriter writes server-sent events (HTML Living Standard, section 9.2). It never copies a whole
// push, so the listeners of a session share the push's memory. It writes nothing after an error.
type eventWriter struct {
	w   io.Writer
	err error
}

// Write implements io.Writer.
func (e *eventWriter) Write(b []byte) (int, error) {
	if e.err == nil {
		_, e.err = e.w.Write(b)
	}
	return len(b), e.err
}

func (e *eventWriter) writeBytes(b []byte) { _, _ = e.Write(b) } // e.err keeps the error

func (e *eventWriter) writeString(s string) {
	if e.err == nil {
		_, e.err = io.WriteString(e.w, s)
	}
}

// writeRetry sets the client's delay before it reconnects. It is ten times as long if the client is
// over a limit.
func (e *eventWriter) writeRetry(overLimit bool) {
	ms := retryMSMin + rand.IntN(retryMSSpread)
	if overLimit {
		ms *= 10
	}
	e.writeString("retry: " + strconv.Itoa(ms) + "\n")
}

// writePosition sets the client's last event id. It sends an event, because Firefox 153 ignores an id
// that has no data, and then reconnects without Last-Event-ID.
func (e *eventWriter) writePosition(id wire.PushCursor) {
	fmt.Fprintf(e, "id: %v\nevent: position\ndata: {}\n\n", id)
}

// writeHeartbeat sends an event rather than a comment, so that the user of an EventSource can notice a dead stream.
func (e *eventWriter) writeHeartbeat() { e.writeString("event: heartbeat\ndata: {}\n\n") }

// writeComment writes a line that clients ignore. No blank line follows it: in a stream without an
// id, that would make some clients forget their last event id.
func (e *eventWriter) writeComment(text string) { e.writeString(": " + text + "\n") }

func (e *eventWriter) writeGap(id wire.PushCursor, missed uint64) {
	fmt.Fprintf(e, "id: %v\nevent: gap\ndata: {\"missed\":%d}\n\n", id, missed)
}

func (e *eventWriter) writeEnd(body errorBody) {
	data, _ := json.Marshal(body) // strings always encode
	fmt.Fprintf(e, "event: end\ndata: %s\n\n", data)
}

func (e *eventWriter) writePush(id wire.PushCursor, payload []byte) {
	e.writeString("id: " + id.String() + "\ndata: {")
	if name, value, ok := cutTopic(payload); ok {
		e.writeString(`"topic":"` + name + `",`)
		payload = value
	}
	switch {
	case wire.IsJSON(payload):
		e.writeString(`"value":`)
		// A line break in valid JSON is insignificant whitespace.
		for line := range bytes.FieldsFuncSeq(payload, func(c rune) bool { return c == '\n' || c == '\r' }) {
			e.writeBytes(line)
		}
	case utf8.Valid(payload):
		e.writeString(`"text":"`)
		e.writeEscaped(payload)
		e.writeString(`"`)
	default:
		e.writeString(`"base64":"`)
		encoder := base64.NewEncoder(base64.StdEncoding, e)
		_, _ = encoder.Write(payload) // e.err keeps the error
		_ = encoder.Close()
		e.writeString(`"`)
	}
	e.writeString("}\n\n")
}

// cutTopic splits a typed push whose value is JSON.
func cutTopic(payload []byte) (name string, value []byte, ok bool) {
	end := bytes.IndexByte(payload[:min(len(payload), topic.NameBytesMax+1)], '\n')
	if end < 0 {
		return "", nil, false
	}
	name, value = string(payload[:end]), payload[end+1:]
	return name, value, topic.IsName(name) && wire.IsJSON(value)
}

// writeEscaped writes valid UTF-8 as the content of a JSON string.
func (e *eventWriter) writeEscaped(text []byte) {
	for len(text) > 0 {
		n := min(len(text), textPieceBytes)
		for n < len(text) && !utf8.RuneStart(text[n]) {
			n--
		}
		quoted, _ := json.Marshal(string(text[:n])) // strings always encode
		e.writeBytes(quoted[1 : len(quoted)-1])
		text = text[n:]
	}
}
