package sim

import (
	"bytes"
	"net"
	"net/netip"
	"strconv"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/test/rig"
)

// guest sends the frames of a page by hand, through a node that relays them.
type guest struct {
	s      *stage
	conn   rpcnet.MuxConn
	req    *wire.AttachReq
	stream rpcnet.MuxStream // nil while it is not attached
}

func (s *stage) newGuest(i int, via *machine, session *baton.Session) *guest {
	host := s.host(s.c.ip(10 + i))
	packet, err := host.ListenPacket(":0")
	rig.Must(s.t, err)
	muxer := rpcnet.CarrierOf(host).Muxer(packet, rpcnet.MuxerOptions{})
	conf, err := pki.LoadClient(s.pki())
	rig.Must(s.t, err)
	conf.NextProtos = []string{rpcnet.ALPNUser}
	addr := net.UDPAddrFromAddrPort(netip.MustParseAddrPort(via.user()))
	conn, err := muxer.Dial(s.c.within(patience), addr, conf, rpcnet.QUICClientConfig(patience))
	rig.Must(s.t, err)
	s.t.Cleanup(func() { _, _ = muxer.Close(), packet.Close() })
	return &guest{s: s, conn: conn, req: &wire.AttachReq{
		Version:  wire.Version,
		Session:  session.ID(),
		Secret:   session.Secret(),
		Instance: bytes.Repeat([]byte{byte(i)}, wire.IDBytes),
		Fresh:    true,
		Guest:    true,
		Relay:    true,
	}}
}

// exchange sends a frame, and returns the next Attached or Response. If the stream ends, it returns nil.
func (g *guest) exchange(f *wire.ClientFrame) *wire.ServerFrame {
	b, err := rpcnet.AppendFrame(nil, f, wire.FrameBytesMax)
	rig.Must(g.s.t, err)
	for _, err = g.stream.Write(b); err == nil; {
		got := new(wire.ServerFrame)
		if b, err = rpcnet.ReadFrame(g.stream, wire.FrameBytesMax, nil); err != nil {
			break
		}
		rig.Must(g.s.t, proto.Unmarshal(b, got))
		switch {
		case got.GetPush() != nil, got.GetBye().GetCode().EndsSession():
			g.s.t.Fatalf("a guest gets %v", got)
		case got.GetAttached() != nil, got.GetResponse() != nil:
			return got
		}
	}
	g.hangUp()
	return nil
}

func (g *guest) hangUp() {
	_ = g.stream.Close()
	g.stream = nil
}

// send sends a call that acknowledges all earlier replies, until it has a final response.
func (g *guest) send(seq uint64) *wire.Response {
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if g.stream == nil {
			var err error
			g.stream, err = g.conn.OpenStream()
			rig.Must(g.s.t, err)
			if g.exchange(&wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: g.req}}) == nil {
				continue
			}
			g.req.Fresh = false
		}
		call := &wire.Request{Seq: seq, Prev: seq - 1, Ack: seq, Attempt: 1, Method: "bump"}
		if r := g.exchange(&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: call}}).GetResponse(); r.GetSettled() {
			return r
		}
	}
	g.s.t.Fatalf("call %d has no outcome", seq)
	return nil
}

// TestReleasedCallsOfPages: two pages and a client in Go call a session that is not shared, through a move and a crash.
// None displaces another, each can call more often than its window holds replies, and a late copy of a call whose
// reply was released never runs again (P3).
func TestReleasedCallsOfPages(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		via, first, second := s.leader(), s.followers()[0], s.followers()[1]
		session, err := s.c.c.Open(s.c.within(patience), baton.OpenOptions{ID: "tabs", Node: first.name})
		rig.Must(t, err)
		session.OnPush(nil)
		pages := []*guest{s.newGuest(1, via, session), s.newGuest(2, via, session)}
		count, seq := 0, uint64(0)
		expectNext := func(reply []byte) {
			t.Helper()
			if count++; string(reply) != strconv.Itoa(count) {
				t.Fatalf("call %d has the reply %q", count, reply)
			}
		}
		move := func() {
			for _, page := range pages { // they do not follow a pivot
				page.hangUp()
			}
			time.Sleep(time.Second)
			_, err := s.admin.Migrate(s.c.within(patience), admin.MigrateRequest{Session: "tabs", To: second.name})
			rig.Must(t, err)
		}
		for _, disturb := range []func(){func() {}, move, func() { second.stop(true) }} {
			for range wire.RepliesMax + 1 {
				seq++
				for _, page := range pages {
					expectNext(page.send(seq).GetPayload())
				}
			}
			disturb()
			for _, late := range []uint64{1, seq - 1} {
				if r := pages[0].send(late); r.GetCode() != wire.Code_REPLY_GONE {
					t.Fatalf("a late copy of call %d of %d gets %v", late, seq, r)
				}
			}
			reply, err := session.Call(s.c.within(patience), "bump", nil)
			rig.Must(t, err)
			expectNext(reply.Payload)
		}
	})
}
