package web

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"testing"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/channels"
	"github.com/baton-cluster/baton/test/rig"
)

// page is the client's end of a WebSocket with channels. It reads records only while a channel waits, and grants credit
// only for the bytes that were read from a channel.
type page struct {
	ws       *stream
	channels []*pageChannel // by number, less 1
	pongs    int
}

type pageChannel struct {
	page   *page
	id     uint32
	credit int
	unread []byte
	ended  bool
}

func dialPage(t *testing.T, addr string) *page {
	ws, err := dialWebSocket(t, addr, &websocket.DialOptions{Subprotocols: []string{SubprotocolMux}})
	rig.Must(t, err)
	return &page{ws: ws}
}

func dialChannel(t *testing.T, addr string) (*stream, error) {
	s, _ := dialPage(t, addr).open()
	return s, nil
}

func (p *page) open() (*stream, *pageChannel) {
	c := &pageChannel{page: p, id: uint32(len(p.channels) + 1), credit: channels.ClientCredit}
	p.channels = append(p.channels, c)
	return &stream{t: p.ws.t, ReadWriteCloser: c, r: bufio.NewReader(c)}, c
}

func (p *page) send(kind byte, id uint32, payload []byte) error {
	_, err := p.ws.Write(channels.AppendRecord(nil, kind, id, payload))
	return err
}

// receiveUntil handles records until done reports true.
func (p *page) receiveUntil(done func() bool) error {
	for !done() {
		b, err := rpcnet.ReadFrame(p.ws.r, channels.RecordHeaderBytes+channels.RecordDataMax, nil)
		if err != nil {
			return net.ErrClosed
		}
		if b[0] == channels.RecordHeartbeat {
			continue
		}
		if b[0] == channels.RecordPing {
			p.pongs += int(b[channels.RecordHeaderBytes])
			continue
		}
		c, payload := p.channels[binary.BigEndian.Uint32(b[1:])-1], b[channels.RecordHeaderBytes:]
		switch b[0] {
		case channels.RecordData:
			c.unread = append(c.unread, payload...)
		case channels.RecordEnd:
			c.ended = true
		case channels.RecordCredit:
			c.credit += int(binary.BigEndian.Uint32(payload))
		}
	}
	return nil
}

// ping returns when the node has handled all earlier records.
func (p *page) ping() error {
	want := p.pongs + 1
	if err := p.send(channels.RecordPing, 0, nil); err != nil {
		return err
	}
	return p.receiveUntil(func() bool { return p.pongs == want })
}

func (c *pageChannel) Read(b []byte) (int, error) {
	if err := c.page.receiveUntil(func() bool { return len(c.unread) > 0 || c.ended }); err != nil {
		return 0, err
	}
	if len(c.unread) == 0 {
		return 0, io.EOF
	}
	n := copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, c.page.send(channels.RecordCredit, c.id, binary.BigEndian.AppendUint32(nil, uint32(n)))
}

func (c *pageChannel) Write(b []byte) (int, error) {
	for part := range slices.Chunk(b, channels.RecordDataMax) {
		if err := c.page.receiveUntil(func() bool { return c.credit >= len(part) }); err != nil {
			return 0, err
		}
		c.credit -= len(part)
		if err := c.page.send(channels.RecordData, c.id, part); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

func (c *pageChannel) Close() error { return c.page.send(channels.RecordEnd, c.id, nil) }

func (s *stream) echo(size int) {
	s.t.Helper()
	s.send(requestFrame("echo", make([]byte, size)))
	if f, err := s.recv(); err != nil || len(f.GetResponse().GetPayload()) != size {
		s.t.Fatalf("an echo of %d bytes has %d: %v", size, len(f.GetResponse().GetPayload()), err)
	}
}

// TestSlowChannelHoldsUpNoOther, whether its session or its client does not read.
func TestSlowChannelHoldsUpNoOther(t *testing.T) {
	p := dialPage(t, startNode(t, nil).addr)
	stalled, stalledChannel := p.open()
	stalled.send(openFrame())
	stalled.send(requestFrame("stall", nil))
	stalled.send(requestFrame("echo", make([]byte, stalledChannel.credit-100)))

	unread, unreadChannel := p.open()
	unread.send(openFrame())
	unread.send(requestFrame("echo", make([]byte, 2*channels.NodeCredit)))
	rig.Must(t, p.receiveUntil(func() bool { return len(unreadChannel.unread) >= channels.NodeCredit }))

	other, _ := p.open()
	other.send(openFrame())
	other.echo(2 * channels.NodeCredit)
	if n := len(unreadChannel.unread); n != channels.NodeCredit {
		t.Errorf("a channel with a credit of %d bytes got %d", channels.NodeCredit, n)
	}
	if f, err := unread.recv(); len(f.GetResponse().GetPayload()) != 2*channels.NodeCredit {
		t.Errorf("the slow channel does not go on: %v", err)
	}

	rig.Must(t, p.send(channels.RecordData, stalledChannel.id, make([]byte, channels.RecordDataMax)))
	if p.ping() == nil {
		t.Error("a client may exceed its credit")
	}
}

// TestChannelsAreBounded: a channel keeps its place while the node works on it, even if the client has ended it.
func TestChannelsAreBounded(t *testing.T) {
	release := make(chan struct{})
	n := startNode(t, func(c *rpcnet.ServerConfig) {
		c.SessionsPerConnMax = 2 * channels.PerWebSocketMax
		serve := c.Serve
		c.Serve = func(st *rpcnet.Stream, f *wire.ClientFrame) {
			<-release
			serve(st, f)
		}
	})
	p := dialPage(t, n.addr)
	for range channels.PerWebSocketMax + 1 {
		s, _ := p.open()
		s.send(openFrame())
		rig.Must(t, s.Close())
	}
	rig.Must(t, p.receiveUntil(func() bool { return p.channels[channels.PerWebSocketMax].ended }))
	if slices.ContainsFunc(p.channels[:channels.PerWebSocketMax], func(c *pageChannel) bool { return c.ended }) {
		t.Error("a channel within the limit was refused")
	}
	close(release)
	rig.Must(t, p.receiveUntil(func() bool { return !slices.ContainsFunc(p.channels, func(c *pageChannel) bool { return !c.ended }) }))
	s, _ := p.open()
	s.send(openFrame())
	s.echo(1)
}

// TestFullPageFollowsMoves: a page has no second connection for a warm stream.
func TestFullPageFollowsMoves(t *testing.T) {
	p := dialPage(t, startNode(t, func(c *rpcnet.ServerConfig) { c.SessionsPerConnMax = 1 }).addr)
	for range 2 { // for the requests and the pushes of one session
		s, _ := p.open()
		s.send(openFrame())
		s.echo(1)
	}
	further, _ := p.open()
	further.send(openFrame())
	if f, err := further.recv(); f.GetBye().GetCode() != wire.Code_CONNECTION_FULL {
		t.Errorf("a further session gets %v, %v", f, err)
	}
	warm, _ := p.open()
	warm.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Version: wire.Version, Session: "s", Instance: make([]byte, wire.IDBytes), Token: []byte("token"), Migration: 1,
	}}})
	warm.echo(1)
}
