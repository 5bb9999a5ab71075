package client

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestSecretIsKept: the caller of Open and Resume may reuse the memory of the secret, and the
// client comes back all the same.
func TestSecretIsKept(t *testing.T) {
	cl := newFakeCluster(t, 1, nil)
	c := dialFake(t, nil, cl.nodes[0])
	secret := bytes.Repeat([]byte("s"), wire.SecretBytes)
	cutThenCall := func(s *Session, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		clear(secret)
		cl.mu.Lock()
		cl.at.Reset(wire.Code_UNAVAILABLE)
		cl.mu.Unlock()
		if _, err := s.Call(context.Background(), "w", nil); err != nil {
			t.Error(err)
		}
	}
	cutThenCall(c.Open(context.Background(), OpenOptions{ID: "s", Secret: secret}))
	copy(secret, bytes.Repeat([]byte("s"), wire.SecretBytes))
	cutThenCall(c.Resume(context.Background(), "s", secret))
}

// TestFramesOfNewerNodes are ignored, and the stream goes on.
func TestFramesOfNewerNodes(t *testing.T) {
	cl := newFakeCluster(t, 1, nil)
	s := openFake(t, dialFake(t, untimed, cl.nodes[0]), "")
	news := protowire.AppendBytes(protowire.AppendTag(nil, 1000, protowire.BytesType), []byte("news"))
	cl.mu.Lock()
	st := cl.at
	frame := &wire.ServerFrame{}
	frame.ProtoReflect().SetUnknown(news)
	err := st.Send(frame)
	cl.mu.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Call(context.Background(), "w", nil); err != nil {
		t.Fatal(err)
	}
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if cl.at != st {
		t.Error("the client left the stream")
	}
}

// TestCloseHasTheTimeOfItsContext, though a call without a deadline would have less.
func TestCloseHasTheTimeOfItsContext(t *testing.T) {
	cl := newFakeCluster(t, 1, nil)
	c := dialFake(t, untimed, cl.nodes[0])
	s := openFake(t, c, "")
	c.cfg.RequestTimeout = ms
	cl.mu.Lock() // the node does not get to the frame
	closed := make(chan error)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	go func() { closed <- s.Close(ctx) }()
	select {
	case err := <-closed:
		t.Errorf("Close gave up: %v", err)
		cl.mu.Unlock()
		return
	case <-time.After(50 * ms):
	}
	cl.mu.Unlock()
	if err := <-closed; err != nil {
		t.Error(err)
	}
}

// TestWritesThatASessionsEndCutsOff say that they may have taken effect. A program that reads that a
// write never left makes it again.
func TestWritesThatASessionsEndCutsOff(t *testing.T) {
	for name, end := range map[string]func(*Session){
		"Close of the client": func(s *Session) { _ = s.client.Close() },
		"Close": func(s *Session) {
			ctx, cancel := context.WithCancel(context.Background())
			cancel()
			err := s.Close(ctx)
			wantCode(t, err, wire.Code_DEADLINE_EXCEEDED)
			if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "may live on") {
				t.Errorf("Close: %v", err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			cl := newFakeCluster(t, 1, nil)
			s := openFake(t, dialFake(t, untimed, cl.nodes[0]), "")
			cl.nodes[0].muted.Store(true)
			answered := make(chan error, 1)
			go func() {
				_, err := s.Call(context.Background(), "w", nil)
				answered <- err
			}()
			s.waitSent(t)
			end(s)
			if err := <-answered; !strings.Contains(err.Error(), "whether the write took effect is not known") {
				t.Error(err)
			}
		})
	}
}

// TestDetachAcknowledgesPushes: the next client does not get them again.
func TestDetachAcknowledgesPushes(t *testing.T) {
	s := attached(t)
	s.want(s.frame(1, pushFrame(1, 5)), "push 1")
	s.m.pushes.markDelivered(s.now, 1)
	s.m.leave(detaching)
	s.want(s.trace(), "send 1 pushes<=1 ack=1\nsend 1 detach")
}

// TestClientCloseAcknowledgesPushes, too, though the application leaves as soon as OnPush has
// handed it the last one.
func TestClientCloseAcknowledgesPushes(t *testing.T) {
	cl := newFakeCluster(t, 1, nil)
	c := dialFake(t, untimed, cl.nodes[0])
	c.onPushGrace = time.Hour
	s := openFake(t, c, "")
	const pushes = 3
	last := make(chan struct{})
	s.OnPush(func(p Push) {
		if p.Seq == pushes {
			last <- struct{}{}
		}
	})
	for range pushes {
		if _, err := s.Call(context.Background(), "push", nil); err != nil {
			t.Fatal(err)
		}
	}
	<-last
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if cl.acked != pushes {
		t.Errorf("the node knows of %d pushes received, want %d", cl.acked, pushes)
	}
}
