package web

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/channels"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/wschannel"
)

// node is a user port whose sessions answer each request with its payload.
type node struct {
	addr string
	sent chan error          // of the method flood, what ended it
	left chan *rpcnet.Stream // those that the method leave was called on
}

func startNode(t *testing.T, edit func(*rpcnet.ServerConfig)) *node {
	return startNodeWith(t, Config{}, edit)
}

func startNodeWith(t *testing.T, conf Config, edit func(*rpcnet.ServerConfig)) *node {
	t.Helper()
	packet, err := net.ListenPacket("udp", "127.0.0.1:0")
	rig.Must(t, err)
	n := &node{
		addr: packet.LocalAddr().String(),
		sent: make(chan error, 1),
		left: make(chan *rpcnet.Stream, 1),
	}
	tcp, err := net.Listen("tcp", n.addr)
	if err != nil {
		_ = packet.Close()
		return startNodeWith(t, conf, edit) // another process has the TCP port of that number
	}
	log := slog.New(slog.DiscardHandler)
	conf.Now, conf.Log, conf.HasLeader = time.Now, log, func() bool { return true }
	g, err := New(conf)
	rig.Must(t, err)
	base := &tls.Config{NextProtos: []string{rpcnet.ALPNUser}}
	cfg := rpcnet.ServerConfig{
		Packet: packet, TLS: base, Log: log,
		Hello: func() *wire.HelloOK { return &wire.HelloOK{Version: wire.Version} },
		Serve: n.serve,
	}
	if edit != nil {
		edit(&cfg)
	}
	s, err := rpcnet.NewServer(cfg)
	rig.Must(t, err)
	g.Serve(s, tcp)
	served := make(chan error, 1)
	go func() { served <- s.Serve() }()
	t.Cleanup(func() {
		g.StopAccepting()
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		rig.Must(t, s.Close(ctx))
		g.Close()
		rig.Must(t, <-served)
	})
	return n
}

func (n *node) serve(st *rpcnet.Stream, _ *wire.ClientFrame) {
	for {
		f, err := st.Recv()
		if err != nil {
			return
		}
		switch r := f.GetRequest(); r.GetMethod() {
		case "":
		case "flood":
			for err = nil; err == nil; {
				err = st.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Push{Push: &wire.PushFrame{Payload: make([]byte, 100<<10)}}})
			}
			n.sent <- err
		case "stall":
			<-st.Context().Done()
		case "leave":
			n.left <- st
		case "bye":
			st.Bye(wire.Code_MOVED, "the session was moved")
		default:
			_ = st.Send(
				&wire.ServerFrame{Kind: &wire.ServerFrame_Response{Response: &wire.Response{Seq: r.GetSeq(), Payload: r.GetPayload()}}},
			)
		}
	}
}

// stream is the client's end.
type stream struct {
	t *testing.T
	io.ReadWriteCloser
	r *bufio.Reader
}

func (s *stream) send(f *wire.ClientFrame) {
	s.t.Helper()
	b, err := rpcnet.AppendFrame(nil, f, wire.FrameBytesMax)
	rig.Must(s.t, err)
	_, err = s.Write(b)
	rig.Must(s.t, err)
}

func (s *stream) recv() (*wire.ServerFrame, error) {
	b, err := rpcnet.ReadFrame(s.r, wire.FrameBytesMax, nil)
	if err != nil {
		return nil, err
	}
	f := new(wire.ServerFrame)
	return f, proto.Unmarshal(b, f)
}

func openFrame() *wire.ClientFrame {
	return &wire.ClientFrame{Kind: &wire.ClientFrame_Open{Open: &wire.OpenReq{
		Version:  wire.Version,
		Session:  "s",
		Secret:   make([]byte, wire.SecretBytes),
		Nonce:    make([]byte, wire.IDBytes),
		Instance: make([]byte, wire.IDBytes),
	}}}
}

func requestFrame(method string, payload []byte) *wire.ClientFrame {
	return &wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: &wire.Request{Seq: 1, Method: method, Payload: payload}}}
}

func dialWebSocket(t *testing.T, addr string, o *websocket.DialOptions) (*stream, error) {
	ctx := rig.Context(t)
	c, _, err := websocket.Dial(ctx, "ws://"+addr+Path, o)
	if err != nil {
		return nil, err
	}
	c.SetReadLimit(-1)
	t.Cleanup(func() { _ = c.CloseNow() })
	nc := websocket.NetConn(ctx, c, websocket.MessageBinary)
	return &stream{t: t, ReadWriteCloser: nc, r: bufio.NewReader(nc)}, nil
}

// dialSingleChannel returns the only channel of a new WebSocket. The node never runs out of credit for it.
func dialSingleChannel(t *testing.T, addr string, o *websocket.DialOptions) (*stream, error) {
	ws, err := dialWebSocket(t, addr, o)
	if err != nil {
		return nil, err
	}
	c := wschannel.New(ws)
	return &stream{t: t, ReadWriteCloser: c, r: bufio.NewReader(c)}, nil
}

var withToken = &websocket.DialOptions{Subprotocols: []string{SubprotocolMux, "bearer.TOKEN"}}

var transports = map[string]func(t *testing.T, addr string) (*stream, error){
	"unlimited credit": func(t *testing.T, addr string) (*stream, error) { return dialSingleChannel(t, addr, withToken) },
	"limited credit":   dialChannel,
}

// TestFramesTravel: a stream carries the frames of baton/1, and the last one arrives
// before the end.
func TestFramesTravel(t *testing.T) {
	n := startNode(t, nil)
	for name, dial := range transports {
		t.Run(name, func(t *testing.T) {
			s, err := dial(t, n.addr)
			rig.Must(t, err)
			s.send(openFrame())
			for _, size := range []int{0, 1, 300, 300 << 10} {
				want := bytes.Repeat([]byte("x"), size)
				s.send(requestFrame("echo", want))
				f, err := s.recv()
				rig.Must(t, err)
				if !bytes.Equal(f.GetResponse().GetPayload(), want) {
					t.Fatalf("%d bytes came back as %d", size, len(f.GetResponse().GetPayload()))
				}
			}
			s.send(requestFrame("bye", nil))
			f, err := s.recv()
			rig.Must(t, err)
			if f.GetBye().GetCode() != wire.Code_MOVED {
				t.Errorf("the last frame is %v", f)
			}
			if f, err := s.recv(); err != io.EOF {
				t.Errorf("after the last frame: %v, %v", f, err)
			}
			_ = s.Close() // says that it was received
		})
	}
}

// upgrade returns a client's request for a WebSocket.
func (n *node) upgrade() []byte {
	return []byte(
		"GET " + Path + " HTTP/1.1\r\nHost: " + n.addr + "\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n" +
			"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: " + SubprotocolMux + "\r\n\r\n",
	)
}

// rawMessage returns a binary message as it travels, masked with zeros.
func rawMessage(b []byte) []byte {
	return append([]byte{0x82, 0x80 | 126, byte(len(b) >> 8), byte(len(b)), 0, 0, 0, 0}, b...)
}

// TestEarlyMessage: nothing is lost of what a client sends together with its request.
func TestEarlyMessage(t *testing.T) {
	n := startNode(t, nil)
	c, err := net.Dial("tcp", n.addr)
	rig.Must(t, err)
	defer c.Close()
	rig.Must(t, c.SetDeadline(time.Now().Add(30*time.Second)))
	var frames []byte
	for _, f := range []*wire.ClientFrame{openFrame(), requestFrame("echo", bytes.Repeat([]byte("x"), 1000))} {
		frames, err = rpcnet.AppendFrame(frames, f, wire.FrameBytesMax)
		rig.Must(t, err)
	}
	_, err = c.Write(slices.Concat(n.upgrade(), rawMessage(channels.AppendRecord(nil, channels.RecordData, 1, frames))))
	rig.Must(t, err)
	for got := []byte(nil); !bytes.Contains(got, bytes.Repeat([]byte("x"), 1000)); {
		b := make([]byte, 4096)
		k, err := c.Read(b)
		rig.Must(t, err)
		got = append(got, b[:k]...)
	}
}

// TestMessagesHoldManyRecords: the messages of a WebSocket are a stream of bytes, so one may
// be larger than the largest record. A frame that is too large has a typed answer.
func TestMessagesHoldManyRecords(t *testing.T) {
	const size = 15_000
	p := dialPage(t, startNode(t, nil).addr)
	s, c := p.open()
	s.send(openFrame())
	frame, err := rpcnet.AppendFrame(nil, requestFrame("echo", make([]byte, size)), wire.FrameBytesMax)
	rig.Must(t, err)
	_, err = p.ws.Write(bytes.Repeat(channels.AppendRecord(nil, channels.RecordData, c.id, frame), 3))
	rig.Must(t, err)
	for i := range 3 {
		if f, err := s.recv(); len(f.GetResponse().GetPayload()) != size {
			t.Fatalf("frame %d of a message: %v", i, err)
		}
	}
	_, err = s.Write(binary.BigEndian.AppendUint32(nil, wire.FrameBytesMax+1000))
	rig.Must(t, err)
	if f, err := s.recv(); f.GetBye().GetCode() != wire.Code_FRAME_TOO_LARGE {
		t.Errorf("a frame that is too large gets %v, %v", f, err)
	}
}

// TestLargeFramesComeInParts: a browser hands a message over when it is complete, and a
// client that saw nothing until then would take a slow network for a lost one.
func TestLargeFramesComeInParts(t *testing.T) {
	const size = channels.ClientCredit - 1000
	n := startNode(t, nil)
	c, _, err := websocket.Dial(rig.Context(t), "ws://"+n.addr+Path, withToken)
	rig.Must(t, err)
	defer c.CloseNow()
	c.SetReadLimit(-1)
	frames, err := rpcnet.AppendFrame(nil, openFrame(), wire.FrameBytesMax)
	rig.Must(t, err)
	frames, err = rpcnet.AppendFrame(frames, requestFrame("echo", make([]byte, size)), wire.FrameBytesMax)
	rig.Must(t, err)
	for part := range slices.Chunk(frames, channels.RecordDataMax) {
		rig.Must(t, c.Write(rig.Context(t), websocket.MessageBinary, channels.AppendRecord(nil, channels.RecordData, 1, part)))
	}
	for got := 0; got < size; {
		_, part, err := c.Read(rig.Context(t))
		rig.Must(t, err)
		got += len(part)
		if len(part) > 16<<10 {
			t.Fatalf("a message of %d bytes", len(part))
		}
	}
}

// TestByeComesAtAnyTime: a client has the last frame and a clean end, whether it is silent or in the
// middle of a frame when the node ends the stream.
func TestByeComesAtAnyTime(t *testing.T) {
	n := startNode(t, nil)
	large := make([]byte, 100<<10)
	for _, sends := range []int{0, 1, len(large) / 2} {
		s, _ := dialPage(t, n.addr).open()
		s.send(openFrame())
		s.send(requestFrame("leave", nil))
		st := <-n.left
		frame, err := rpcnet.AppendFrame(nil, requestFrame("echo", large), wire.FrameBytesMax)
		rig.Must(t, err)
		_, err = s.Write(frame[:sends])
		rig.Must(t, err)
		st.Bye(wire.Code_MOVED, "the session was moved")
		f, err := s.recv()
		if err != nil || f.GetBye().GetCode() != wire.Code_MOVED {
			t.Fatalf("%d bytes sent: got %v, %v", sends, f, err)
		}
		if _, err := s.recv(); err != io.EOF {
			t.Errorf("%d bytes sent: the channel ended with %v, want a clean end", sends, err)
		}
	}
}

// TestNoDataAfterClose: whatever makes the library send its Close frame, no message follows it.
func TestNoDataAfterClose(t *testing.T) {
	for name, last := range map[string][]byte{
		"text":           {0x81, 0x80, 0, 0, 0, 0},
		"close":          {0x88, 0x80, 0, 0, 0, 0},
		"unknown opcode": {0x83, 0x80, 0, 0, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			sent := &recorder{closed: make(chan struct{})}
			out := &frameWriter{conn: sent}
			client, server := net.Pipe()
			defer client.Close()
			r := httptest.NewRequest("GET", Path, nil)
			r.Header = http.Header{
				"Connection":            {"Upgrade"},
				"Upgrade":               {"websocket"},
				"Sec-Websocket-Version": {"13"},
				"Sec-Websocket-Key":     {"AAAAAAAAAAAAAAAAAAAAAA=="},
			}
			ws, err := websocket.Accept(pipeHijacker{httptest.NewRecorder(), server, out}, r, nil)
			rig.Must(t, err)
			st := &wsStream{ws: ws, out: out}
			// Payload bytes that look like a Close frame are none.
			for _, size := range []int{3 * messageBufferBytes, 2} {
				_, err = st.Write(bytes.Repeat([]byte{finalClose}, size))
				rig.Must(t, err)
			}
			go st.Read(make([]byte, 1))
			_, err = client.Write(last)
			rig.Must(t, err)
			<-sent.closed
			if _, err := st.Write([]byte("late")); err == nil {
				t.Error("a message was sent after the Close frame")
			}
		})
	}
}

// recorder reports a short Close frame.
type recorder struct{ closed chan struct{} }

func (r *recorder) Write(b []byte) (int, error) {
	if b[0] == finalClose && b[1] < twoBytesFollow {
		close(r.closed)
	}
	return len(b), nil
}

type pipeHijacker struct {
	http.ResponseWriter
	conn net.Conn
	out  io.Writer
}

func (p pipeHijacker) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return p.conn, bufio.NewReadWriter(bufio.NewReader(p.conn), bufio.NewWriterSize(p.out, bufferBytes)), nil
}

// TestTextIsRefused: frames are bytes, and a client in doubt learns that from the close code.
func TestTextIsRefused(t *testing.T) {
	n := startNode(t, nil)
	c, _, err := websocket.Dial(rig.Context(t), "ws://"+n.addr+Path, withToken)
	rig.Must(t, err)
	defer c.CloseNow()
	rig.Must(t, c.Write(rig.Context(t), websocket.MessageText, []byte("hello")))
	if _, _, err := c.Read(rig.Context(t)); websocket.CloseStatus(err) != websocket.StatusUnsupportedData {
		t.Errorf("a text message gets %v", err)
	}
}

// TestUnauthenticatedClientsAreBounded: what a client may not do ends its connection.
func TestUnauthenticatedClientsAreBounded(t *testing.T) {
	n := startNode(t, func(c *rpcnet.ServerConfig) { c.FirstFrameTimeout, c.QueueBytesMax = 100*time.Millisecond, 2<<20 })
	from := func(origin string) *websocket.DialOptions {
		return &websocket.DialOptions{Subprotocols: []string{SubprotocolMux}, HTTPHeader: http.Header{"Origin": {origin}}}
	}
	if _, err := dialWebSocket(t, n.addr, from("https://elsewhere.example")); err == nil {
		t.Error("a page from elsewhere is connected")
	}
	if _, err := dialWebSocket(t, n.addr, nil); err == nil {
		t.Error("a WebSocket without the subprotocol is connected")
	}
	if _, err := dialWebSocket(t, n.addr, &websocket.DialOptions{Subprotocols: []string{"baton.1"}}); err == nil {
		t.Error("a WebSocket with another subprotocol is connected")
	}
	ws, err := dialWebSocket(t, n.addr, from("http://localhost:8000"))
	rig.Must(t, err)
	silent := &page{ws: ws}
	s, c := silent.open()
	rig.Must(t, silent.send(channels.RecordData, c.id, nil))
	if f, err := s.recv(); f.GetBye().GetCode() != wire.Code_DEADLINE_EXCEEDED {
		t.Errorf("a client that says nothing gets %v, %v", f, err)
	}
	s, err = dialSingleChannel(t, n.addr, withToken)
	rig.Must(t, err)
	s.send(openFrame())
	_, _ = s.Write(make([]byte, wire.FrameBytesMax))
	if f, err := s.recv(); f.GetBye().GetCode() != wire.Code_BAD_REQUEST {
		t.Errorf("empty frames get %v, %v", f, err)
	}
	for name, dial := range transports {
		s, err := dial(t, n.addr)
		rig.Must(t, err)
		s.send(openFrame())
		s.send(requestFrame("flood", nil)) // and read nothing
		if err := <-n.sent; wire.CodeOf(err) != wire.Code_OVERLOADED {
			t.Errorf("%s: a client that does not read ends with %v", name, err)
		}
	}
}

// TestConnectionsAreCounted: idle TCP connections take places of the user port.
func TestConnectionsAreCounted(t *testing.T) {
	n := startNode(t, func(c *rpcnet.ServerConfig) { c.ConnsPerIPMax = 1 })
	first, err := net.Dial("tcp", n.addr)
	rig.Must(t, err)
	_, err = first.Write([]byte("GET /baton.js HTTP/1.1\r\nHost: x\r\n\r\n"))
	rig.Must(t, err)
	_, err = first.Read(make([]byte, 1)) // so it was accepted
	rig.Must(t, err)
	if _, err := dialWebSocket(t, n.addr, withToken); err == nil {
		t.Error("one connection more than allowed is served")
	}
	rig.Must(t, first.Close())
	for { // the server notices the end soon
		if _, err = dialWebSocket(t, n.addr, withToken); err == nil {
			break
		}
		if testing.Verbose() {
			t.Log(err)
		}
		time.Sleep(time.Millisecond)
	}
}

// TestPublicCertificate: with one, the port speaks HTTP/2, and nothing is served without TLS.
func TestPublicCertificate(t *testing.T) {
	dir := t.TempDir()
	conf := Config{CertFile: filepath.Join(dir, "crt"), KeyFile: filepath.Join(dir, "key")}
	pkitest.WriteCert(t, conf.CertFile, conf.KeyFile, "node-1.example.com")
	n := startNodeWith(t, conf, nil)
	shown := func(cs tls.ConnectionState) {
		t.Helper()
		if got := cs.PeerCertificates[0].DNSNames; len(got) != 1 || got[0] != "node-1.example.com" {
			t.Errorf("the certificate is for %v", got)
		}
	}
	any := &tls.Config{InsecureSkipVerify: true}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: any, ForceAttemptHTTP2: true}}
	r, err := client.Get("https://" + n.addr + "/baton.js")
	rig.Must(t, err)
	rig.Must(t, r.Body.Close())
	shown(*r.TLS)
	if r.ProtoMajor != 2 {
		t.Errorf("the port speaks %s", r.Proto)
	}
	ws, _, err := websocket.Dial(
		rig.Context(t),
		"wss://"+n.addr+Path,
		&websocket.DialOptions{HTTPClient: client, Subprotocols: []string{SubprotocolMux}},
	)
	rig.Must(t, err)
	_ = ws.CloseNow()
	if _, err := dialWebSocket(t, n.addr, withToken); err == nil {
		t.Error("a WebSocket is served without TLS")
	}
}

// TestClientIsServed: a page of any origin may load the client from a node.
func TestClientIsServed(t *testing.T) {
	n := startNode(t, nil)
	r, err := http.Get("http://" + n.addr + "/baton.js")
	rig.Must(t, err)
	body, err := io.ReadAll(r.Body)
	rig.Must(t, err)
	_ = r.Body.Close()
	if r.StatusCode != http.StatusOK || !bytes.Contains(body, []byte(SubprotocolMux)) ||
		r.Header.Get("Access-Control-Allow-Origin") != "*" {
		t.Errorf("%s, %d bytes, %v", r.Status, len(body), r.Header)
	}
}

func TestOrigins(t *testing.T) {
	g := &Gateway{cfg: Config{Host: "node-1"}}
	for _, tc := range []struct {
		origin, host string
		allowed      []string
		want         bool
	}{
		{"", "node-1:7400", nil, true},
		{"https://node-1", "node-1:7400", nil, true},
		{"http://node-1:3000", "node-1:7400", nil, true},
		{"http://localhost:3000", "127.0.0.1:7400", nil, true},
		{"http://[::1]:3000", "127.0.0.1:7400", nil, true},
		{"https://app.example.com", "node-1:7400", nil, false},
		{"https://node-1.example.com", "node-1:7400", nil, false},
		{"http://10.0.0.1:3000", "10.0.0.1:7400", nil, true},
		{"http://rebound.example:7400", "rebound.example:7400", nil, false},
		{"https://app.example.com", "app.example.com", []string{"https://app.example.com"}, true},
		{"null", "node-1:7400", nil, false},
		{"null", "node-1:7400", []string{"null"}, true},
		{"https://app.example.com", "node-1:7400", []string{"https://app.example.com"}, true},
		{"https://App.example.com", "node-1:7400", []string{"https://*.Example.com"}, true},
		{"http://app.example.com", "node-1:7400", []string{"https://*.example.com"}, false},
		{"https://app.example.com.evil.test", "node-1:7400", []string{"https://*.example.com"}, false},
		{"https://evil.test", "node-1:7400", []string{"*"}, true},
	} {
		r := &http.Request{Host: tc.host, Header: http.Header{}}
		if tc.origin != "" {
			r.Header.Set("Origin", tc.origin)
		}
		if got := origins(tc.allowed).allowsRequest(r, g.isOwnHost); got != tc.want {
			t.Errorf("%q at %s with %v: %v", tc.origin, tc.host, tc.allowed, got)
		}
	}
}

// TestRefusedPagesAreLogged at the level that nodes show, and not with each attempt.
func TestRefusedPagesAreLogged(t *testing.T) {
	var log bytes.Buffer
	now := time.Now()
	g, err := New(Config{
		Now: func() time.Time { return now }, Host: "node.example.com",
		Log: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	rig.Must(t, err)
	for i, tc := range []struct {
		origin, warning string
		code            int
	}{
		{"https://app.example.com", "allow its origin", http.StatusForbidden},
		{"https://app.example.com", "allow its origin", http.StatusForbidden},
		{"https://node.example.com", "pass on the headers Upgrade and Connection", http.StatusUpgradeRequired},
	} {
		log.Reset()
		refusals := 0
		s := &socket{onRefusal: func(wire.Code) { refusals++ }}
		for range 10 {
			r, w := httptest.NewRequest(http.MethodGet, "http://node.example.com/baton", nil), httptest.NewRecorder()
			r.Header.Set("Origin", tc.origin)
			r.Header.Set("Sec-WebSocket-Protocol", SubprotocolMux)
			g.http.Handler.ServeHTTP(w, r.WithContext(withSocket(r.Context(), s)))
			if w.Code != tc.code {
				t.Fatalf("%d: the answer is %d", i, w.Code)
			}
		}
		if n := strings.Count(log.String(), tc.warning); n != 1 || strings.Count(log.String(), "\n") != 1 {
			t.Errorf("%d: %d warnings, want one:\n%s", i, n, &log)
		}
		if refusals != 10 {
			t.Errorf("%d: %d refusals are counted", i, refusals)
		}
		now = now.Add(warnEvery)
	}
}
