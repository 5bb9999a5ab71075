package rpcnet

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

func marshal(t testing.TB, m proto.Message) []byte {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

const streamID = "0123456789abcdef01234567"

// clientFrames is one good frame of each kind.
func clientFrames() []*wire.ClientFrame {
	secret, id := make([]byte, wire.SecretBytes), make([]byte, wire.IDBytes)
	return []*wire.ClientFrame{
		{Kind: &wire.ClientFrame_Hello{Hello: &wire.Hello{Version: wire.Version, ClusterId: id}}},
		{
			Kind: &wire.ClientFrame_Open{
				Open: &wire.OpenReq{Version: wire.Version, Session: "s", Secret: secret, Nonce: id, Instance: id, TtlUs: 1, Shared: true},
			},
		},
		{
			Kind: &wire.ClientFrame_Attach{
				Attach: &wire.AttachReq{Version: wire.Version, Session: "s", Secret: secret, Instance: id, Fresh: true},
			},
		},
		{
			Kind: &wire.ClientFrame_Attach{
				Attach: &wire.AttachReq{
					Version:   wire.Version,
					Session:   "s",
					Token:     secret,
					Migration: 3,
					Instance:  id,
					Relay:     true,
					RelayTo:   "n",
				},
			},
		},
		{Kind: &wire.ClientFrame_Request{Request: &wire.Request{Seq: 3, Attempt: 1, Prev: 2, Ack: 3, Method: "m", Payload: []byte("p")}}},
		{Kind: &wire.ClientFrame_Cancel{Cancel: &wire.CancelReq{Seq: 3, Prev: 2, Ack: 1}}},
		{Kind: &wire.ClientFrame_PushAck{PushAck: &wire.PushAck{Seq: 9}}},
		{Kind: &wire.ClientFrame_Close{Close: &wire.CloseReq{}}},
		{Kind: &wire.ClientFrame_Detach{Detach: &wire.DetachReq{}}},
		{Kind: &wire.ClientFrame_Signal{Signal: &wire.Signal{Name: "cursor", Payload: []byte("1")}}},
		{Kind: &wire.ClientFrame_SignalsWanted{SignalsWanted: &wire.SignalsWanted{Mark: 4}}},
		{
			Kind: &wire.ClientFrame_StreamInput{
				StreamInput: &wire.StreamInput{Stream: streamID, Received: 7, Number: 2, Message: []byte{1, 'a'}},
			},
		},
		{Kind: &wire.ClientFrame_Confirm{Confirm: &wire.Confirm{Epoch: 4}}},
		{Kind: &wire.ClientFrame_Follow{Follow: &wire.Follow{Id: 1, Method: "look", Hash: make([]byte, wire.ReplyHashBytes)}}},
		{Kind: &wire.ClientFrame_FollowAck{FollowAck: &wire.FollowAck{Id: 1, Leave: true}}},
	}
}

// serverFrames is one good frame of each kind.
func serverFrames() []*wire.ServerFrame {
	return []*wire.ServerFrame{
		{
			Kind: &wire.ServerFrame_Hello{
				Hello: &wire.HelloOK{Version: wire.Version, Self: testNode("a"), Nodes: []*wire.NodeInfo{testNode("a"), testNode("b")}},
			},
		},
		{
			Kind: &wire.ServerFrame_Attached{
				Attached: &wire.Attached{Session: "s", Epoch: 5, Node: testNode("a"), FrameLimit: wire.FrameBytesMax},
			},
		},
		{Kind: &wire.ServerFrame_Redirect{Redirect: &wire.Redirect{Owner: testNode("a"), Epoch: 5}}},
		{Kind: &wire.ServerFrame_Response{Response: &wire.Response{Seq: 1, Epoch: 5, Payload: []byte("payload"), Settled: true}}},
		{Kind: &wire.ServerFrame_Push{Push: &wire.PushFrame{Seq: 1, Epoch: 5, Payload: []byte("p")}}},
		{Kind: &wire.ServerFrame_Pivot{Pivot: &wire.Pivot{Migration: 7, Target: testNode("b"), Token: []byte("token"), Epoch: 5}}},
		{Kind: &wire.ServerFrame_Warm{Warm: &wire.Warm{Migration: 7}}},
		{Kind: &wire.ServerFrame_Frozen{Frozen: &wire.Frozen{Migration: 7}}},
		{Kind: &wire.ServerFrame_Unfrozen{Unfrozen: &wire.Unfrozen{Migration: 7}}},
		{Kind: &wire.ServerFrame_Bounced{Bounced: &wire.Bounced{Migration: 7}}},
		{Kind: &wire.ServerFrame_Bye{Bye: &wire.Bye{Code: wire.Code_MOVED}}},
		{Kind: &wire.ServerFrame_AckWanted{AckWanted: &wire.AckWanted{}}},
		{Kind: &wire.ServerFrame_Signals{Signals: &wire.Signals{Epoch: 5, Signals: []*wire.Signal{{Name: "cursor", Tab: "~1"}}, Mark: 4}}},
		{
			Kind: &wire.ServerFrame_StreamOutput{
				StreamOutput: &wire.StreamOutput{Stream: streamID, Taken: 2, First: 8, Pieces: [][]byte{{1}}},
			},
		},
		standingFrame(),
		successorFrame("b", time.Second),
		{Kind: &wire.ServerFrame_FollowedReply{FollowedReply: &wire.FollowedReply{Id: 1, Payload: []byte("1")}}},
	}
}

func TestEveryKindIsDecoded(t *testing.T) {
	clients := map[string]bool{}
	for _, f := range clientFrames() {
		got, err := decodeClientFrame(marshal(t, f))
		if err != nil || !proto.Equal(got, f) {
			t.Errorf("%v: %v, %v", f, got, err)
		}
		clients[string(f.ProtoReflect().WhichOneof(f.ProtoReflect().Descriptor().Oneofs().Get(0)).Name())] = true
	}
	if n := (&wire.ClientFrame{}).ProtoReflect().Descriptor().Fields().Len(); len(clients) != n {
		t.Errorf("%d of %d kinds of ClientFrame are tested", len(clients), n)
	}
	servers := map[string]bool{}
	for _, f := range serverFrames() {
		b := marshal(t, f)
		got, err := DecodeServerFrame(b)
		if err != nil || !proto.Equal(got, f) {
			t.Errorf("%v: %v, %v", f, got, err)
		}
		if endsStream(b) != isLastFrame(f) {
			t.Errorf("%v: endsStream %v, isLast %v", f, endsStream(b), isLastFrame(f))
		}
		servers[string(f.ProtoReflect().WhichOneof(f.ProtoReflect().Descriptor().Oneofs().Get(0)).Name())] = true
	}
	if n := (&wire.ServerFrame{}).ProtoReflect().Descriptor().Fields().Len(); len(servers) != n {
		t.Errorf("%d of %d kinds of ServerFrame are tested", len(servers), n)
	}
}

func TestClientFramesAreChecked(t *testing.T) {
	edit := func(i int, change func(*wire.ClientFrame)) *wire.ClientFrame {
		f := clientFrames()[i]
		change(f)
		return f
	}
	input := slices.IndexFunc(clientFrames(), func(f *wire.ClientFrame) bool { return f.GetStreamInput() != nil })
	follow := slices.IndexFunc(clientFrames(), func(f *wire.ClientFrame) bool { return f.GetFollow() != nil })
	for name, f := range map[string]*wire.ClientFrame{
		"follow: id 0":               edit(follow, func(f *wire.ClientFrame) { f.GetFollow().Id = 0 }),
		"follow: no method":          edit(follow, func(f *wire.ClientFrame) { f.GetFollow().Method = "" }),
		"follow: odd hash":           edit(follow, func(f *wire.ClientFrame) { f.GetFollow().Hash = []byte("x") }),
		"stream: short id":           edit(input, func(f *wire.ClientFrame) { f.GetStreamInput().Stream = "1" }),
		"stream: empty message":      edit(input, func(f *wire.ClientFrame) { f.GetStreamInput().Message = nil }),
		"stream: reserved status":    edit(input, func(f *wire.ClientFrame) { f.GetStreamInput().Status = 1006 }),
		"open: secret too short":     edit(1, func(f *wire.ClientFrame) { f.GetOpen().Secret = []byte("x") }),
		"open: no nonce":             edit(1, func(f *wire.ClientFrame) { f.GetOpen().Nonce = nil }),
		"open: no instance":          edit(1, func(f *wire.ClientFrame) { f.GetOpen().Instance = nil }),
		"open: session id too long":  edit(1, func(f *wire.ClientFrame) { f.GetOpen().Session = string(bytes.Repeat([]byte("x"), 129)) }),
		"attach: neither credential": edit(2, func(f *wire.ClientFrame) { f.GetAttach().Secret = nil }),
		"attach: token too long":     edit(3, func(f *wire.ClientFrame) { f.GetAttach().Token = make([]byte, 65) }),
		"attach: odd secret":         edit(3, func(f *wire.ClientFrame) { f.GetAttach().Secret = []byte("x") }),
		"request: seq 0":             edit(4, func(f *wire.ClientFrame) { f.GetRequest().Seq = 0 }),
		"request: prev not before":   edit(4, func(f *wire.ClientFrame) { f.GetRequest().Prev = 3 }),
		"request: ack after seq":     edit(4, func(f *wire.ClientFrame) { f.GetRequest().Ack = 4 }),
		"request: no method":         edit(4, func(f *wire.ClientFrame) { f.GetRequest().Method = "" }),
		"attach: unknown fields": edit(2, func(f *wire.ClientFrame) {
			f.GetAttach().ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, 1000, protowire.BytesType), make([]byte, firstBytesMax)))
		}),
		"cancel: seq 0":              edit(5, func(f *wire.ClientFrame) { f.GetCancel().Seq = 0 }),
		"hello: cluster id too long": edit(0, func(f *wire.ClientFrame) { f.GetHello().ClusterId = make([]byte, 65) }),
		"no kind":                    {},
	} {
		if _, err := decodeClientFrame(marshal(t, f)); err == nil {
			t.Errorf("%s: taken", name)
		}
	}
}

// TestHelloOfManyNodes: a client learns of as many nodes as it takes.
func TestHelloOfManyNodes(t *testing.T) {
	h := &wire.HelloOK{Self: testNode("a")}
	for i := range 5000 {
		h.Nodes = append(h.Nodes, testNode(fmt.Sprintf("node-of-a-large-cluster-%d", i)))
	}
	f, err := DecodeServerFrame(marshal(t, helloFrame(h)))
	if err != nil || len(f.GetHello().GetNodes()) < 500 || f.GetHello().GetSelf().GetName() != "a" {
		t.Errorf("%v, %d nodes", err, len(f.GetHello().GetNodes()))
	}
}

func TestLongHelloIsNotDecoded(t *testing.T) {
	// A thousand bytes of empty NodeInfos take much more memory decoded; so many
	// that a frame holds them would take a hundred megabytes.
	h := &wire.HelloOK{Nodes: make([]*wire.NodeInfo, HelloBytesMax)}
	for i := range h.Nodes {
		h.Nodes[i] = &wire.NodeInfo{}
	}
	b := marshal(t, &wire.ServerFrame{Kind: &wire.ServerFrame_Hello{Hello: h}})
	// Hidden behind a harmless last kind, too.
	hidden := append(bytes.Clone(b), marshal(t, standingFrame())...)
	for _, b := range [][]byte{b, hidden} {
		if n := testing.AllocsPerRun(1, func() {
			if _, err := DecodeServerFrame(b); err == nil {
				t.Error("taken")
			}
		}); n > 10 {
			t.Errorf("%v allocations for a frame that is refused", n)
		}
	}
}

// FuzzClientFrame: what a server decodes from an unauthenticated client either is refused with a
// typed error, or has what decodeClientFrame promises.
func FuzzClientFrame(f *testing.F) {
	for _, m := range clientFrames() {
		f.Add(marshal(f, m))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeClientFrame(b)
		if err != nil {
			if c := wire.CodeOf(err); c == wire.Code_INTERNAL || c == wire.Code_OK {
				t.Fatalf("an untyped error: %v", err)
			}
			return
		}
		if m.Kind == nil {
			t.Fatal("no kind")
		}
		if a := m.GetAttach(); a != nil && (len(a.GetInstance()) != wire.IDBytes || len(a.GetSecret())+len(a.GetToken()) == 0) {
			t.Fatalf("attach without instance or credential: %v", a)
		}
		if r := m.GetRequest(); r != nil && (r.GetSeq() == 0 || r.GetPrev() >= r.GetSeq() || r.GetAck() > r.GetSeq()) {
			t.Fatalf("request with impossible numbers: %v", r)
		}
	})
}

// FuzzServerFrame: what a client decodes never panics, and the undecoded view
// that a relay takes of a frame agrees with the decoded one.
func FuzzServerFrame(f *testing.F) {
	for _, m := range serverFrames() {
		f.Add(marshal(f, m))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		last := endsStream(b)
		m, err := DecodeServerFrame(b)
		if err != nil {
			return
		}
		if frameKindField(b) != serverFieldHello && len(m.ProtoReflect().GetUnknown()) == 0 && last != isLastFrame(m) {
			t.Fatalf("endsStream %v, decoded %v", last, m)
		}
	})
}
