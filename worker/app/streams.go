package app

import (
	"encoding/json"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// streamKinds maps the hooks of a stream to the values of the field "kind" in the request to an app.
var streamKinds = map[handler.StreamHook]string{
	handler.StreamOpen:     kindStreamOpen,
	handler.StreamMessage:  kindStreamMessage,
	handler.StreamInputEnd: kindStreamEnd,
	handler.StreamClose:    kindStreamClose,
}

// streamInfo describes a stream to an app.
type streamInfo struct {
	ID     string          `json:"id"`
	Name   string          `json:"name"`
	Member string          `json:"member"`
	Tab    string          `json:"tab"`
	Data   json.RawMessage `json:"data,omitempty"`
	Sent   uint64          `json:"sent"`
	End    *streamEnd      `json:"end,omitempty"`
}

type streamEnd struct {
	Reason string   `json:"reason"`
	Error  *failure `json:"error,omitempty"`
	Status uint32   `json:"status,omitempty"`
	Text   string   `json:"text,omitempty"`
}

func describeStream(s handler.StreamInfo) *streamInfo {
	info := &streamInfo{
		ID:     s.ID,
		Name:   s.Name,
		Member: s.Client.MemberID(),
		Tab:    s.Client.ID,
		Data:   s.Data,
		Sent:   s.Sent,
	}
	if s.End == nil {
		return info
	}
	info.End = &streamEnd{Reason: s.End.GetReason().Label(), Status: s.End.GetStatus()}
	if s.End.GetReason() == wire.StreamEnd_REASON_FAILED {
		info.End.Error = failureOf(s.End.Err())
	} else {
		info.End.Text = s.End.GetMessage()
	}
	return info
}

// listStreams describes the open streams whose hooks run in apps.
func listStreams(tx *handler.Tx) (list []*streamInfo) {
	for _, s := range tx.OpenStreams() {
		if s.InApp {
			list = append(list, describeStream(s))
		}
	}
	return list
}

// newStreamRequest returns the request that runs a stream's hook in an app. It fails with BAD_PAYLOAD if no app could
// take the argument or the message.
func newStreamRequest(call handler.Call) (req *request, err error) {
	e := call.Stream
	req = &request{Kind: streamKinds[e.Hook], Name: call.Method, Stream: describeStream(e.Stream), hasOwnQueue: true}
	switch e.Format {
	case wire.StreamJSON:
		req.Input, err = call.Payload, checkInput(call.Payload)
	case wire.StreamText:
		req.Format = "text"
		req.Input, err = encode(string(call.Payload))
	case wire.StreamBinary:
		req.Format = "bytes"
		req.Input, err = encode(append([]byte{}, call.Payload...))
	}
	return req, err
}

// streamPayload is a message for a stream's client, in one of its three forms.
type streamPayload struct {
	Value json.RawMessage `json:"value"`
	Text  *string         `json:"text"`
	Bytes *[]byte         `json:"bytes"`
}

func (p streamPayload) decode() (wire.StreamFormat, []byte) {
	switch {
	case p.Text != nil:
		return wire.StreamText, []byte(*p.Text)
	case p.Bytes != nil:
		return wire.StreamBinary, *p.Bytes
	}
	return wire.StreamJSON, orNull(p.Value)
}

// streamOp is one operation of an app's handler on a stream.
type streamOp struct {
	Op string `json:"op"`
	ID string `json:"id"`
	streamPayload
	Same   *int     `json:"same"`
	Status uint32   `json:"status"`
	Error  *failure `json:"error"`
}

var errTooManyStreamOps = wire.Errorf(
	wire.Code_TOO_MANY_ITEMS,
	"a handler sends at most %d messages to all streams together: send several values as one",
	wire.ItemChangesMax,
)

func (c changes) applyStreamOps(list []byte) error {
	var ops []streamOp
	if err := decodeEffects(list, wire.ItemChangesMax, errTooManyStreamOps, &ops); err != nil {
		return err
	}
	for i := range ops {
		op := &ops[i]
		if s, isOpen := c.tx.Stream(op.ID); isOpen && !s.InApp {
			return wire.Errorf(wire.Code_BAD_REQUEST, "the stream %q belongs to a handler in Go", s.Name)
		}
		if op.Same != nil {
			if *op.Same < 0 || *op.Same >= i {
				return wire.Errorf(wire.Code_BAD_REQUEST, "same must be the index of an earlier operation")
			}
			op.streamPayload = ops[*op.Same].streamPayload
		}
		if err := op.apply(c.tx); err != nil {
			return err
		}
	}
	return nil
}

func (op *streamOp) apply(tx *handler.Tx) error {
	switch op.Op {
	case "send":
		format, payload := op.decode()
		return tx.SendToStream(op.ID, format, payload)
	case "data":
		return tx.SetStreamData(op.ID, op.Value)
	case "close":
		return tx.CloseStream(op.ID, op.end())
	}
	return wire.Errorf(wire.Code_BAD_REQUEST, "%q is no operation on a stream", wire.Clip(op.Op, labelBytesMax))
}

// end returns how an operation "close" ends its stream.
func (op *streamOp) end() *wire.StreamEnd {
	end := &wire.StreamEnd{}
	if op.Text != nil {
		end.Message = *op.Text
	}
	if op.Error != nil {
		end = handler.FailedStream(op.Error.asError())
	}
	end.Status = op.Status
	return end
}
