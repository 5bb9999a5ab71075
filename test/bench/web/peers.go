package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"

	"github.com/coder/websocket"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/test/rig/wschannel"
)

// payload is what is echoed.
const payload = "0123456789012345678901234567890123456789012345678901234567890123"

// peer says how clients speak to a server.
type peer struct {
	path         string
	subprotocols []string
	kind         websocket.MessageType
	// greet makes a client known, with a room of its own.
	greet func(ctx context.Context, c link, r room) error
	// ask returns the nth call.
	ask func(n uint64) []byte
	// take reads what the server sent: whether it has the reply to a call, and what is to
	// be answered, which is a sign of life.
	take func(b []byte) (replied bool, answer []byte)
	// join makes a client a listener of a room.
	join func(ctx context.Context, c link, r room) error
	// say returns the nth message to a room.
	say func(n uint64, r room) []byte
}

var peers = map[string]peer{
	"baton":      {"/baton", []string{"baton.mux.1"}, websocket.MessageBinary, greetPage, askPage, takePage, joinPage, sayPage},
	"baton-quic": {"", nil, 0, greetBaton, askBaton, takeBaton, joinBaton, sayBaton},
	"socketio":   {"/socket.io/?EIO=4&transport=websocket", nil, websocket.MessageText, greetSocketIO, askSocketIO, takeSocketIO, nil, nil},
	"centrifuge": {
		"/connection/websocket",
		nil,
		websocket.MessageText,
		greetCentrifuge,
		askCentrifuge,
		takeCentrifuge,
		joinCentrifuge,
		sayCentrifuge,
	},
}

// say sends a message and returns the next one from the server.
func say(ctx context.Context, c link, kind websocket.MessageType, b []byte) ([]byte, error) {
	if err := c.Write(ctx, kind, b); err != nil {
		return nil, err
	}
	_, b, err := c.Read(ctx)
	return b, err
}

func frame(f proto.Message) []byte {
	b, err := rpcnet.AppendFrame(nil, f, wire.FrameBytesMax)
	if err != nil {
		panic(err) // it is small
	}
	return b
}

func greetBaton(ctx context.Context, c link, r room) error {
	return enterBaton(ctx, c, &wire.ClientFrame{Kind: &wire.ClientFrame_Open{Open: &wire.OpenReq{
		Version: wire.Version, Session: r.name, Secret: r.secret, Nonce: newID(), Instance: newID(),
	}}})
}

func joinBaton(ctx context.Context, c link, r room) error {
	return enterBaton(ctx, c, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Version: wire.Version, Session: r.name, Secret: r.secret, Instance: newID(), Fresh: true, Listen: true,
	}}})
}

func newID() []byte {
	b := make([]byte, wire.IDBytes)
	_, _ = rand.Read(b) // it never fails
	return b
}

func enterBaton(ctx context.Context, c link, first *wire.ClientFrame) error {
	b, err := say(ctx, c, websocket.MessageBinary, frame(first))
	if err != nil {
		return err
	}
	f := new(wire.ServerFrame) // others may follow it
	if err := proto.Unmarshal(b[4:4+binary.BigEndian.Uint32(b)], f); err != nil || f.GetAttached() == nil {
		return fmt.Errorf("the node answered %v, %v", f, err)
	}
	return nil
}

func sayBaton(n uint64, _ room) []byte {
	return frame(&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: &wire.Request{
		Seq: n, Prev: n - 1, Attempt: 1, Ack: n, Method: "kv.push", Payload: []byte(payload),
	}}})
}

// askBaton asks as pages do: for a read that a majority of the voters confirms.
func askBaton(n uint64) []byte {
	return frame(&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: &wire.Request{
		Seq: n, Attempt: 1, Ack: n, ReadOnly: true, Confirmed: true, Method: "echo", Payload: []byte(payload),
	}}})
}

func takeBaton(b []byte) (replied bool, answer []byte) {
	if len(b) == 4+int(binary.BigEndian.Uint32(b)) && bytes.Contains(b, []byte(payload)) {
		return true, nil // a reply and nothing else
	}
	for len(b) >= 4 {
		end := 4 + binary.BigEndian.Uint32(b)
		f := new(wire.ServerFrame)
		if err := proto.Unmarshal(b[4:end], f); err != nil {
			panic(err) // the node sends frames
		}
		if f.GetAckWanted() != nil {
			answer = frame(&wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{PushAck: &wire.PushAck{}}})
		}
		replied = replied || string(f.GetResponse().GetPayload()) == payload
		b = b[end:]
	}
	return replied, answer
}

// A page sends the frames of Baton in a channel of its WebSocket. It has one small request on its way at most, so it never runs
// out of credit.

func greetPage(ctx context.Context, c link, r room) error { return greetBaton(ctx, openingLink{c}, r) }
func joinPage(ctx context.Context, c link, r room) error  { return joinBaton(ctx, openingLink{c}, r) }
func sayPage(n uint64, r room) []byte                     { return wschannel.Encode(sayBaton(n, r)) }
func askPage(n uint64) []byte                             { return wschannel.Encode(askBaton(n)) }

func takePage(b []byte) (replied bool, answer []byte) {
	if frames := wschannel.Decode(b); len(frames) > 0 {
		replied, answer = takeBaton(frames)
	}
	if answer != nil {
		answer = wschannel.Encode(answer)
	} else if bytes.HasPrefix(b, wschannel.Heartbeat()) {
		answer = wschannel.Heartbeat()
	}
	return replied, answer
}

// openingLink carries the frame that opens a page's channel, and the node's response.
type openingLink struct{ ws link }

func (l openingLink) Write(ctx context.Context, kind websocket.MessageType, b []byte) error {
	return l.ws.Write(ctx, kind, wschannel.EncodeFirst(b))
}

func (l openingLink) Read(ctx context.Context) (websocket.MessageType, []byte, error) {
	kind, b, err := l.ws.Read(ctx)
	if err != nil {
		return 0, nil, err
	}
	return kind, wschannel.Decode(b), nil
}

func greetSocketIO(ctx context.Context, c link, _ room) error {
	if _, _, err := c.Read(ctx); err != nil { // the server's settings
		return err
	}
	_, err := say(ctx, c, websocket.MessageText, []byte("40"))
	return err
}

func askSocketIO(uint64) []byte { return []byte(`420["echo","` + payload + `"]`) }

func takeSocketIO(b []byte) (replied bool, answer []byte) {
	if string(b) == "2" {
		return false, []byte("3")
	}
	return bytes.HasPrefix(b, []byte("430")), nil
}

func greetCentrifuge(ctx context.Context, c link, _ room) error {
	_, err := say(ctx, c, websocket.MessageText, []byte(`{"id":1,"connect":{}}`))
	return err
}

// joinCentrifuge waits for no answer, because a sign of life may be wanted before it.
func joinCentrifuge(ctx context.Context, c link, r room) error {
	return c.Write(
		ctx,
		websocket.MessageText,
		fmt.Appendf(nil, `{"id":1,"connect":{}}`+"\n"+`{"id":2,"subscribe":{"channel":"%s"}}`, r.name),
	)
}

func sayCentrifuge(n uint64, r room) []byte {
	return fmt.Appendf(nil, `{"id":%d,"publish":{"channel":"%s","data":"%s"}}`, n+1, r.name, payload)
}

func askCentrifuge(n uint64) []byte {
	return fmt.Appendf(nil, `{"id":%d,"rpc":{"method":"echo","data":"%s"}}`, n+1, payload)
}

func takeCentrifuge(b []byte) (replied bool, answer []byte) {
	for line := range bytes.Lines(b) {
		if string(bytes.TrimSpace(line)) == "{}" {
			answer = []byte("{}\n")
		}
	}
	return bytes.Contains(b, []byte(`"rpc"`)), answer
}
