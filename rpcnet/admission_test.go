package rpcnet

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/test/rig"
)

// Between them the acceptors and QUIC's own queue take whatever has a place, so
// that no handshake is refused when the work on it has been done.
func TestEveryPlaceIsAccepted(t *testing.T) {
	if HandshakesWaitingMaxDefault() > acceptors {
		t.Errorf("%d places, %d acceptors", HandshakesWaitingMaxDefault(), acceptors)
	}
}

// stoppedClock always returns the same time.
type stoppedClock struct{ env.OSClock }

func (stoppedClock) Now() time.Duration { return time.Hour }

// A handshake that finds no place is refused at once, and a place is free again
// when QUIC has handed the connection over.
func TestHandshakesThatWaitAreBounded(t *testing.T) {
	pc, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv, err := NewServer(ServerConfig{
		Packet: pc, TLS: mgmtUser(t, pkitest.Node(t, "n1")), Hello: func() *wire.HelloOK { return &wire.HelloOK{} },
		Serve: func(*Stream, *wire.ClientFrame) {}, HandshakesWaitingMax: 2, Clock: stoppedClock{},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = srv.Close(t.Context()) }()
	conf, err := pki.LoadClient(pkitest.Dir())
	if err != nil {
		t.Fatal(err)
	}
	conf.NextProtos = []string{ALPNUser}
	dial := func() error {
		qc, err := quic.DialAddr(context.Background(), pc.LocalAddr().String(), conf, QUICClientConfig(20*time.Second))
		if err == nil {
			t.Cleanup(func() { _ = qc.CloseWithError(0, "") })
		}
		return err
	}
	for range 2 {
		if err := dial(); err != nil {
			t.Fatal(err) // it is not accepted, but there is a slot
		}
	}
	if err := dial(); wire.CodeOf(StreamError(err)) != wire.Code_OVERLOADED {
		t.Fatalf("a third handshake found a place: %v", err)
	}
	if st := srv.Stats(); st.Refused == 0 || st.WaitingMost != 2 || st.WaitingMax != 2 {
		t.Errorf("%+v", st)
	}
	served := make(chan error, 1)
	go func() { served <- srv.Serve() }()
	rig.ShortTimeout.Eventually(t, "there are places again", func() bool { return dial() == nil })
	_ = srv.Close(t.Context())
	if err := <-served; err != nil {
		t.Error(err)
	}
}
