package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"
	"github.com/quic-go/quic-go"
	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	broadcasts     = 20
	broadcastPause = 200 * time.Millisecond
)

// room is a session, or a channel: what clients need to know to enter it.
type room struct {
	name   string
	secret []byte
}

func newRoom() room {
	r := room{rand.Text(), make([]byte, wire.SecretBytes)}
	_, _ = rand.Read(r.secret) // it never fails
	return r
}

// listeners is how many there are.
var listeners int

// listen prints the memory that a server takes for a listener in kB, how long it takes until
// the last of them has a message, in ms, in the median, and the processor time of the server
// for each listener and message, in µs. On a busy machine only the last can be compared.
func listen(ctx context.Context, p peer, addr string, pid int) error {
	r := newRoom()
	speaker, err := dial(ctx, p, addr, 0)
	if err != nil {
		return err
	}
	if err := p.greet(ctx, speaker, r); err != nil {
		return err
	}
	h := &hall{peer: p, lost: make(chan error, clients+1), last: make(chan time.Time, 1)}
	if h.crowd, err = newCrowd(); err != nil {
		return err
	}
	h.crowd.hear = h.count
	go h.hear(ctx, speaker, false)
	before, err := harness.ResidentMemory(pid)
	if err != nil {
		return err
	}
	var g errgroup.Group
	g.SetLimit(dials)
	for i := range listeners {
		g.Go(func() error {
			l, err := dial(ctx, p, addr, i)
			if err == nil {
				err = p.join(ctx, l, r)
			}
			if err != nil {
				return err
			}
			return h.seat(ctx, l)
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	go func() { h.lost <- h.crowd.serve(settle + 2*broadcasts*time.Second) }()
	time.Sleep(settle)
	after, err := harness.ResidentMemory(pid)
	if err != nil {
		return err
	}
	busy, err := harness.ProcessorTime(pid)
	if err != nil {
		return err
	}
	took, err := h.broadcast(ctx, speaker, r)
	if err != nil {
		return err
	}
	spent, err := harness.ProcessorTime(pid)
	if err != nil {
		return err
	}
	fmt.Println(float64(after-before)/float64(listeners), float64(took.Percentile(50))/1000,
		(spent-busy).Microseconds()/int64(listeners*broadcasts))
	return nil
}

// hall is where the listeners are.
type hall struct {
	peer  peer
	mu    sync.Mutex     // guards crowd until it serves
	crowd *crowd         // the WebSockets
	heard atomic.Int64   // messages, by all listeners
	last  chan time.Time // when the last listener had a message
	lost  chan error
}

// seat makes a client hear the messages.
func (h *hall) seat(ctx context.Context, l link) error {
	ws, ok := l.(*webLink)
	if !ok {
		go h.hear(ctx, l, true)
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.crowd.add(h.peer, ws.tcp)
}

// count notes what one listener has received.
func (h *hall) count(b []byte) {
	if bytes.Contains(b, []byte(payload)) && h.heard.Add(1)%int64(listeners) == 0 {
		h.last <- time.Now()
	}
}

// hear receives what comes to a client until its connection ends.
func (h *hall) hear(ctx context.Context, l link, listens bool) {
	for {
		_, b, err := l.Read(ctx)
		if err != nil {
			h.lost <- err
			return
		}
		if listens {
			h.count(b)
		}
		if _, answer := h.peer.take(b); answer != nil {
			_ = l.Write(ctx, h.peer.kind, answer)
		}
	}
}

// broadcast sends messages one after the other, and returns how long each took to reach the
// last listener.
func (h *hall) broadcast(ctx context.Context, speaker link, r room) (*harness.Histogram, error) {
	took := new(harness.Histogram)
	for n := range broadcasts {
		begun := time.Now()
		if err := speaker.Write(ctx, h.peer.kind, h.peer.say(uint64(n+1), r)); err != nil {
			return nil, err
		}
		select {
		case t := <-h.last:
			took.Record(t.Sub(begun))
		case err := <-h.lost:
			return nil, fmt.Errorf("a client was lost: %w", err)
		case <-time.After(10 * time.Second):
			return nil, fmt.Errorf("%d of %d listeners have the message", h.heard.Load()%int64(listeners), listeners)
		}
		time.Sleep(broadcastPause)
	}
	return took, nil
}

// dialQUIC connects a client of Baton without the client library: the work of 10,000 libraries
// would be measured too. Times are those of the library in a storm of connections.
func dialQUIC(ctx context.Context, addr string, i int) (link, error) {
	conf := &tls.Config{InsecureSkipVerify: true, ServerName: pki.ServerName, NextProtos: []string{rpcnet.ALPNUser}}
	to, err := net.ResolveUDPAddr("udp", addr)
	if err != nil {
		return nil, err
	}
	const clientsPerSocket = 500
	t, err := transport(i / clientsPerSocket)
	if err != nil {
		return nil, err
	}
	c, err := t.Dial(
		ctx,
		to,
		conf,
		&quic.Config{MaxIdleTimeout: 4 * rpcnet.IdleTimeoutDefault, KeepAlivePeriod: 2 * rpcnet.IdleTimeoutDefault},
	)
	if err != nil {
		return nil, err
	}
	s, err := c.OpenStream()
	return quicLink{s, bufio.NewReaderSize(s, 512)}, err
}

var (
	transportsMu sync.Mutex
	transports   = map[int]*quic.Transport{}
)

// transport returns the nth UDP socket. Each serves many clients, which is cheap for them.
func transport(n int) (*quic.Transport, error) {
	transportsMu.Lock()
	defer transportsMu.Unlock()
	if t := transports[n]; t != nil {
		return t, nil
	}
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 1, byte(1+n))})
	if err != nil {
		return nil, err
	}
	transports[n] = &quic.Transport{Conn: conn}
	return transports[n], nil
}

// quicLink is a stream of Baton's frames.
type quicLink struct {
	*quic.Stream
	r *bufio.Reader
}

func (l quicLink) Read(context.Context) (websocket.MessageType, []byte, error) {
	b, err := rpcnet.ReadFrame(l.r, wire.FrameBytesMax, nil)
	return 0, append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...), err
}

func (l quicLink) Write(_ context.Context, _ websocket.MessageType, b []byte) error {
	_, err := l.Stream.Write(b)
	return err
}
