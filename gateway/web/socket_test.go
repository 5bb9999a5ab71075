package web

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/wschannel"
)

// TestSocketKeeps: what the system does not take at once follows in order, also while it is written.
func TestSocketKeeps(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	rig.Must(t, err)
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	rig.Must(t, err)
	defer client.Close()
	rig.Must(t, client.(*net.TCPConn).SetReadBuffer(64<<10))
	rig.Must(t, client.SetDeadline(time.Now().Add(30*time.Second)))
	c, err := l.Accept()
	rig.Must(t, err)
	var workers sync.WaitGroup
	s := &socket{Conn: c, release: func() {}, workers: &workers}
	s.startBufferedWrites()
	want := make([]byte, 16<<20) // more than the system keeps
	for i := range want {
		want[i] = byte(i / 1000)
	}
	workers.Go(func() {
		for b := range slices.Chunk(want, 999) {
			if _, err := s.Write(b); err != nil {
				t.Error(err)
			}
			runtime.Gosched() // for the goroutine that writes what is kept
		}
	})
	for s.beginTryWrite() { // until the system is full
		s.endTryWrite()
		runtime.Gosched()
	}
	got := make([]byte, len(want))
	_, err = io.ReadFull(client, got)
	rig.Must(t, err)
	if !bytes.Equal(got, want) {
		t.Error("the bytes that came are not those that were written")
	}
	workers.Wait()
	rig.Must(t, s.Close())
	if _, err := s.Write(want); err == nil {
		t.Error("a closed connection takes bytes")
	}
}

// TestSlowClient: a client that reads late has everything in order, with the pongs that it asked
// for meanwhile, whatever was kept for it.
func TestSlowClient(t *testing.T) {
	dir := t.TempDir()
	public := Config{CertFile: filepath.Join(dir, "crt"), KeyFile: filepath.Join(dir, "key")}
	pkitest.WriteCert(t, public.CertFile, public.KeyFile, "node-1.example.com")
	largeQueue := func(c *rpcnet.ServerConfig) { c.QueueBytesMax = 64 << 20 }
	for scheme, n := range map[string]*node{"ws": startNode(t, largeQueue), "wss": startNodeWith(t, public, largeQueue)} {
		t.Run(scheme, func(t *testing.T) {
			ctx := rig.Context(t)
			pongs := make(chan struct{}, 1)
			c, _, err := websocket.Dial(ctx, scheme+"://"+n.addr+Path, &websocket.DialOptions{
				HTTPClient: &http.Client{Transport: &http.Transport{
					TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
					DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
						c, err := new(net.Dialer).DialContext(ctx, network, addr)
						if err == nil {
							err = c.(*net.TCPConn).SetReadBuffer(64 << 10)
						}
						return c, err
					},
				}},
				Subprotocols:   []string{SubprotocolMux},
				OnPongReceived: func(context.Context, []byte) { pongs <- struct{}{} },
			})
			rig.Must(t, err)
			defer c.CloseNow()
			c.SetReadLimit(-1)
			nc := wschannel.New(websocket.NetConn(ctx, c, websocket.MessageBinary))
			s := &stream{t: t, ReadWriteCloser: nc, r: bufio.NewReader(nc)}
			s.send(openFrame())
			s.send(requestFrame("leave", nil))
			st := <-n.left
			const pushes = 5000
			for i := range pushes {
				rig.Must(
					t,
					st.Send(
						&wire.ServerFrame{
							Kind: &wire.ServerFrame_Push{Push: &wire.PushFrame{Seq: uint64(i + 1), Payload: make([]byte, i%3000)}},
						},
					),
				)
				if i == pushes/2 {
					go func() { _ = c.Ping(ctx) }()
				}
			}
			for i := range pushes {
				f, err := s.recv()
				rig.Must(t, err)
				if p := f.GetPush(); p.GetSeq() != uint64(i+1) || len(p.GetPayload()) != i%3000 {
					t.Fatalf("message %d of %d bytes comes as %d of %d", i+1, i%3000, p.GetSeq(), len(p.GetPayload()))
				}
			}
			s.send(requestFrame("echo", nil))
			_, err = s.recv() // and the pong before it
			rig.Must(t, err)
			<-pongs
		})
	}
}
