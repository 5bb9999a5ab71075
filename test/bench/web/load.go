package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"
	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	clients   = 10_000
	dials     = 32  // at once
	addresses = 200 // so that none reaches the rate to which a node holds an address
	settle    = 10 * time.Second
	echoing   = 10 * time.Second
)

// load prints the memory that a server takes for a client in kB, calls a second, and the
// processor time that the server takes for a call in µs: the load needs processors, too.
func load(ctx context.Context, p peer, addr string, pid int) error {
	before, err := harness.ResidentMemory(pid)
	if err != nil {
		return err
	}
	w, err := newCrowd()
	if err != nil {
		return err
	}
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(dials)
	for i := range clients {
		g.Go(func() error {
			c, err := dial(ctx, p, addr, i)
			if err == nil {
				err = p.greet(ctx, c, newRoom())
			}
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			return w.add(p, c.(*webLink).tcp)
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	if err := w.serve(settle); err != nil {
		return err
	}
	after, err := harness.ResidentMemory(pid)
	if err != nil {
		return err
	}
	if err := w.ask(); err != nil {
		return err
	}
	begun := time.Now()
	busy, err := harness.ProcessorTime(pid)
	if err != nil {
		return err
	}
	if err := w.serve(echoing); err != nil {
		return err
	}
	calls, took := float64(w.replies), time.Since(begun)
	spent, err := harness.ProcessorTime(pid)
	if err != nil {
		return err
	}
	fmt.Println(float64(after-before)/clients, int(calls/took.Seconds()), float64((spent-busy).Microseconds())/calls)
	return nil
}

// link is a client's connection, which carries messages.
type link interface {
	Read(context.Context) (websocket.MessageType, []byte, error)
	Write(context.Context, websocket.MessageType, []byte) error
}

// dial connects one client. Clients come from several addresses, because a node bounds the
// connections of each, and again after a refusal, because it bounds how many come at once.
func dial(ctx context.Context, p peer, addr string, i int) (link, error) {
	connect := dialQUIC
	if p.path != "" {
		connect = p.dialWebSocket
	}
	for try := 0; ; try++ {
		l, err := connect(ctx, addr, i)
		if err == nil || try == 100 {
			return l, err
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (p peer) dialWebSocket(ctx context.Context, addr string, i int) (link, error) {
	from := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(1+i%addresses))}}
	l := new(webLink)
	hc := &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := from.DialContext(ctx, network, addr)
		l.tcp, _ = c.(*net.TCPConn)
		return c, err
	}}}
	var err error
	l.Conn, _, err = websocket.Dial(ctx, "ws://"+addr+p.path, &websocket.DialOptions{HTTPClient: hc, Subprotocols: p.subprotocols})
	return l, err
}

// webLink is a WebSocket on a TCP connection.
type webLink struct {
	*websocket.Conn
	tcp *net.TCPConn
}
