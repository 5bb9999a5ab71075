package main

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"sync"

	"github.com/quic-go/quic-go"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// serveBare runs the least that serves listeners with quic-go: it keeps the stream of each, and
// writes a message to all of them. It has no log, and no goroutine or buffer for a listener.
// So it shows which part of Baton's figures is the library's. Its TCP port only shows that it runs.
func serveBare(ctx context.Context, addr string) error {
	cert, err := selfSigned()
	if err != nil {
		return err
	}
	conf := &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{rpcnet.ALPNUser}}
	l, err := quic.ListenAddr(addr, conf, &quic.Config{})
	if err != nil {
		return err
	}
	go func() { _ = http.ListenAndServe(addr, nil) }()
	var r bareRoom
	for {
		c, err := l.Accept(ctx)
		if err != nil {
			return err
		}
		go func() { _ = r.enter(ctx, c) }() // the client reports what fails
	}
}

func selfSigned() (tls.Certificate, error) {
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return tls.Certificate{}, err
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}

type bareRoom struct {
	mu      sync.Mutex
	streams []*quic.Stream
}

// enter adds a listener and returns, or passes the messages of the speaker on.
func (r *bareRoom) enter(ctx context.Context, c *quic.Conn) error {
	s, err := c.AcceptStream(ctx)
	if err != nil {
		return err
	}
	for {
		b, err := rpcnet.ReadFrame(s, wire.FrameBytesMax, nil)
		if err != nil {
			return err
		}
		f := new(wire.ClientFrame)
		if err := proto.Unmarshal(b, f); err != nil {
			return err
		}
		if m := f.GetRequest(); m != nil {
			r.push(frame(&wire.ServerFrame{Kind: &wire.ServerFrame_Push{Push: &wire.PushFrame{Seq: m.GetSeq(), Payload: m.GetPayload()}}}))
			continue
		}
		if f.GetAttach() != nil {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.streams = append(r.streams, s)
		}
		attached := frame(&wire.ServerFrame{Kind: &wire.ServerFrame_Attached{Attached: &wire.Attached{}}})
		if _, err := s.Write(attached); err != nil || f.GetAttach() != nil {
			return err
		}
	}
}

func (r *bareRoom) push(b []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.streams {
		_ = s.TryWriteAll(b) // the client reports a message that is missing
	}
}
