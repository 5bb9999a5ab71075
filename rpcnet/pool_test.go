package rpcnet

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
)

// openConn is a connection that opens streams.
type openConn struct{ MuxConn }

func (openConn) Context() context.Context           { return context.Background() }
func (openConn) OpenStream() (MuxStream, error)     { return nil, nil }
func (openConn) HandshakeComplete() <-chan struct{} { return nil }

// TestFullConnectionIsUsedAgain: a connection on which the node took no more sessions
// carries others once some have ended.
func TestFullConnectionIsUsedAgain(t *testing.T) {
	p := NewConnPool(PoolConfig{Clock: env.OSClock{}})
	pc := &PooledConn{qc: openConn{}, addr: "a:1", streams: 5}
	p.conns["a:1"] = []*PooledConn{pc}
	open := func() *PooledConn {
		p.mu.Lock()
		defer p.mu.Unlock()
		_, pc := p.openLocked("a:1")
		return pc
	}
	p.MarkFull(pc) // the fifth
	p.Release(pc)
	if open() != nil {
		t.Error("a further stream on a full connection")
	}
	p.Release(pc)
	if open() != pc {
		t.Error("a connection that was full once is not used again")
	}
	p.mu.Lock()
	pc.full, pc.streams = 0, 6
	p.mu.Unlock()
	for range 2 { // at once, before either is counted off
		p.MarkFull(pc)
	}
	p.Release(pc)
	p.Release(pc)
	if open() != nil {
		t.Error("a further stream on a connection that refused two")
	}
}

// noMuxer reaches no node.
type noMuxer struct {
	Muxer
	dialled int
	to      []string
}

func (m *noMuxer) Dial(_ context.Context, to net.Addr, _ *tls.Config, _ *quic.Config) (MuxConn, error) {
	m.dialled++
	m.to = append(m.to, to.String())
	return nil, errors.New("no node answers")
}

func (m *noMuxer) DialEarly(ctx context.Context, to net.Addr, conf *tls.Config, q *quic.Config) (MuxConn, error) {
	return m.Dial(ctx, to, conf, q)
}

// TestNamesHaveTimeOfTheirOwn: a name that takes longer to look up than a dial may is
// dialled all the same, and waited for no longer than a dial.
func TestNamesHaveTimeOfTheirOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, lookUps := &noMuxer{}, 0
		p := NewConnPool(PoolConfig{
			Clock: env.OSClock{}, DialTimeout: time.Second, QUIC: &quic.Config{}, Transport: m,
			resolve: func(ctx context.Context, _ string) ([]net.Addr, error) {
				lookUps++
				select {
				case <-ctx.Done():
					return nil, ctx.Err()
				case <-time.After(5500 * time.Millisecond):
					return []net.Addr{&net.UDPAddr{}}, nil
				}
			},
		})
		for range 2 {
			for i, f := range []DialOptions{{}, {Early: []byte("frame")}, {}, {}, {}, {}} {
				if _, _, err := p.connect("name:1", nil, f); err == nil {
					t.Error("no node was reached")
				}
				if i == 4 {
					time.Sleep(time.Second) // answers that arrive without a waiting call count, too
				}
			}
		}
		if m.dialled != 2 || lookUps != 2 {
			t.Errorf("dialled %d times, after %d look-ups", m.dialled, lookUps)
		}
	})
}

// TestEachAddressOfANameIsDialled checks that one dead node behind a name that stands for
// all nodes does not keep a client from the others.
func TestEachAddressOfANameIsDialled(t *testing.T) {
	m := &noMuxer{}
	p := NewConnPool(PoolConfig{
		Clock: env.OSClock{}, DialTimeout: time.Minute, QUIC: &quic.Config{}, Transport: m,
		resolve: func(context.Context, string) ([]net.Addr, error) {
			return []net.Addr{&net.UDPAddr{Port: 1}, &net.UDPAddr{Port: 2}}, nil
		},
	})
	defer p.Close()
	for range 3 {
		if _, _, err := p.Open(context.Background(), "nodes:1", nil); err == nil {
			t.Error("no node answers, and one was reached")
		}
	}
	if got := strings.Join(m.to, " "); got != ":1 :2 :1" {
		t.Errorf("dialled %s", got)
	}
}

func TestEachStepOfDialingAURLHasATimeout(t *testing.T) {
	const limit = URLDialFactor * DialTimeoutDefault
	for _, answerAfter := range []time.Duration{limit * 3 / 4, limit * 5 / 4} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			go func() {
				defer far.Close()
				_, _ = http.ReadRequest(bufio.NewReader(far))
				time.Sleep(answerAfter)
				_, _ = io.WriteString(far, "HTTP/1.1 204 No Content\r\n\r\n")
			}()
			transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
				time.Sleep(limit * 3 / 4)
				return near, nil
			}}
			dial := func(ctx context.Context, url string) (MuxConn, error) {
				request, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
				_, err := transport.RoundTrip(request)
				return openConn{}, err
			}
			p := NewConnPool(PoolConfig{Clock: env.OSClock{}, DialTimeout: DialTimeoutDefault, DialURL: dial})
			if _, err := p.connectToURL("http://far"); (err == nil) != (answerAfter < limit) {
				t.Errorf("with an answer after %v: %v", answerAfter, err)
			}
			time.Sleep(answerAfter) // the server ends
		})
	}
}
