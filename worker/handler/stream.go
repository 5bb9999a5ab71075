package handler

import (
	"bytes"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// This file has what handlers do with streams. stream_record.go has what the worker does, and package streams explains
// the design.

// StreamInfo describes a stream at one moment of a transaction.
type StreamInfo struct {
	ID, Name string
	InApp    bool            // an app has the stream's hooks
	Client   wire.Tab        // the tab that has opened the stream
	Data     []byte          // what SetStreamData has stored; must not be modified
	Sent     uint64          // the number of messages for the client
	Backlog  int             // the size of the messages that the session still holds for the client, in bytes
	End      *wire.StreamEnd // nil while the stream is open
}

// StreamHook is one of the hooks of a stream.
type StreamHook uint8

// The hooks of a stream, in the order in which they run.
const (
	StreamOpen StreamHook = iota + 1
	StreamMessage
	StreamInputEnd
	StreamClose
)

// StreamEvent is the reason why a stream's hook runs. Call.Payload has the argument of the stream, or the message.
type StreamEvent struct {
	Hook   StreamHook
	Stream StreamInfo
	Format wire.StreamFormat // of a message
}

// ErrLater is the result of a message hook that cannot take its message yet. The message and those behind it wait, and
// the hook runs again after a pause.
var ErrLater error = NotRunError{Err: wire.Errorf(wire.Code_RETRY, "the stream's hook takes the message later")}

// ErrNoEndHook is the result of Application.Invoke for StreamInputEnd if the stream has no such hook.
var ErrNoEndHook error = wire.Errorf(wire.Code_UNKNOWN_METHOD, "the stream has no hook for the end of its client's messages")

var (
	// ErrStreamEnded is the error for a use of a stream that is not open.
	ErrStreamEnded = wire.Errorf(wire.Code_STREAM_ENDED, "the stream has closed, so nothing more can be sent")

	errTooMuchSent = wire.Errorf(
		wire.Code_VALUE_TOO_LARGE,
		"a handler sends at most %d bytes to all streams together: send the rest from a task",
		wire.StreamWriteBytesMax,
	)
)

// DescribeStream returns the description of the stream in a timer. The list is the stream's, and may be nil.
func DescribeStream(t *wire.Timer, list *wire.Collection) StreamInfo {
	record := t.GetState().GetStream()
	info := StreamInfo{
		ID:      t.GetId().GetKey(),
		Name:    t.GetId().GetName(),
		InApp:   t.GetId().BelongsToApp(),
		Client:  record.Client(),
		Data:    t.GetPayload(),
		Sent:    record.GetSent(),
		Backlog: int(list.GetBytes()),
		End:     record.GetEnd(),
	}
	if info.End == nil {
		info.Sent = list.GetLast() - record.GetContinued()
	}
	return info
}

// Stream describes the stream with an id, and reports whether it is open.
func (tx *Tx) Stream(id string) (StreamInfo, bool) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	t, err := tx.findOpenStream(id)
	if err != nil {
		return StreamInfo{}, false
	}
	return DescribeStream(t, tx.streamList(id)), true
}

// OpenStreams describes the session's open streams, sorted by id.
func (tx *Tx) OpenStreams() (open []StreamInfo) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	for _, t := range tx.streamTimers() {
		if t.GetState().GetStream().GetEnd() == nil {
			open = append(open, DescribeStream(t, tx.streamList(t.GetId().GetKey())))
		}
	}
	slices.SortFunc(open, func(a, b StreamInfo) int { return strings.Compare(a.ID, b.ID) })
	return open
}

// SendToStream sends a message to a stream's client when this handler's Write commits. It fails with STREAM_ENDED,
// VALUE_TOO_LARGE or TOO_MANY_ITEMS, and then changes nothing.
func (tx *Tx) SendToStream(id string, format wire.StreamFormat, payload []byte) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	t, err := tx.findOpenStream(id)
	if err != nil {
		return err
	}
	count := max(1, (len(payload)+wire.StreamPieceBytesMax-1)/wire.StreamPieceBytesMax)
	switch {
	case len(payload) > EffectBytesMax:
		return errEffectsTooLarge
	case tx.itemChanges+count > wire.ItemChangesMax:
		return errTooManyChanges
	case tx.streamBytes+len(payload)+count > wire.StreamWriteBytesMax:
		return errTooMuchSent
	}
	tx.itemChanges += count
	tx.streamBytes += len(payload) + count
	list := tx.over.drafts.edit(tx.over.base, CollectionID{wire.StreamList(id), true})
	for i := range count {
		size := min(len(payload), wire.StreamPieceBytesMax)
		piece := wire.NewStreamPiece(format, payload[:size], i < count-1)
		payload = payload[size:]
		list.after.Last++
		list.change(&wire.ItemChange{Key: wire.ListKey(list.after.Last), Value: piece})
	}
	// Only a message of several pieces changes the record, so a broadcast rewrites no timer.
	if count > 1 {
		tx.editStream(t).State.Stream.Continued += uint64(count - 1)
	}
	return nil
}

// SetStreamData replaces the data that handlers keep with a stream. It fails with STREAM_ENDED or VALUE_TOO_LARGE.
func (tx *Tx) SetStreamData(id string, data []byte) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	t, err := tx.findOpenStream(id)
	if err != nil {
		return err
	}
	if len(data) > wire.StreamDataBytesMax {
		return wire.Errorf(
			wire.Code_VALUE_TOO_LARGE,
			"the data of a stream has at most %d bytes, not %d: keep larger values in the session",
			wire.StreamDataBytesMax,
			len(data),
		)
	}
	tx.editStream(t).Payload = bytes.Clone(data)
	return nil
}

// CloseStream closes a stream when this handler's Write commits. The client gets the end after all messages, and the
// close hook runs in a later Write. CloseStream fails with STREAM_ENDED or BAD_REQUEST.
func (tx *Tx) CloseStream(id string, end *wire.StreamEnd) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	t, err := tx.findOpenStream(id)
	switch {
	case err != nil:
		return err
	case !wire.IsStreamStatus(end.GetStatus()):
		return wire.Errorf(wire.Code_BAD_REQUEST, "%d is no close code of a WebSocket: use 1000, or 3000 to 4999", end.GetStatus())
	}
	tx.markClosed(t, end)
	return nil
}

// FailedStream returns the end of a stream that closes with an error.
func FailedStream(err error) *wire.StreamEnd {
	code, text := ClassifyError(err)
	return &wire.StreamEnd{Reason: wire.StreamEnd_REASON_FAILED, Code: code, Message: text}
}

// sharedBytesMin is the size from which equal pieces of several streams are worth a reference.
const sharedBytesMin = 32

// shareEqualPieces moves the values that a Write appends to several streams into Write.SharedValues, so that the log
// has a broadcast once.
func shareEqualPieces(w *wire.Write) {
	if len(w.Collections) < 2 {
		return
	}
	places := map[uint64][]**wire.ItemChange{} // by the hash of the value
	var hashes []uint64                        // in the order of their first use
	for _, c := range w.Collections {
		for i, item := range c.Items {
			if !wire.IsStreamList(c.Name) || len(item.Value) < sharedBytesMin {
				continue
			}
			hash := xxhash.Sum64(item.Value)
			switch equal := places[hash]; {
			case len(equal) == 0:
				hashes = append(hashes, hash)
			case !bytes.Equal((*equal[0]).Value, item.Value):
				continue
			}
			places[hash] = append(places[hash], &c.Items[i])
		}
	}
	for _, hash := range hashes {
		if equal := places[hash]; len(equal) > 1 {
			w.SharedValues = append(w.SharedValues, (*equal[0]).Value)
			for _, place := range equal {
				*place = &wire.ItemChange{Key: (*place).Key, Shared: uint32(len(w.SharedValues))}
			}
		}
	}
}
