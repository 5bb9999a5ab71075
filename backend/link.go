package backend

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/wire/record"
)

// The first attempt of a request for a login, for keys or for a handler goes over a socket. If there is none, or it fails or stays
// silent, the request goes on over HTTP under the same idempotency key. So a retry never shares the connection of an attempt that
// hangs, and a proxy without WebSockets costs only speed. Handlers have sockets of their own, so that no slow one delays a login.

const (
	// redialPause follows a dial that has failed, and a socket that has become silent.
	redialPause = 5 * time.Second
	// searchDials is how often a client dials a balancer's address to find the leader.
	searchDials = 8
)

// link has the socket to one URL. It dials in the background, so no request waits for that.
type link struct {
	url    string
	dialer *http.Client // each of its requests has a new connection, for which a balancer chooses a node anew
	header http.Header
	// isForCalls is that of its sockets. A node of 0.7 has none such.
	isForCalls bool

	mu        sync.Mutex
	socket    *socket // or nil
	isDialing bool
	dialAt    time.Time // the earliest time for the next dial
	closes    int       // counts the calls of close, so that a dial in progress notices one
}

func newLinks(urls []string, authorization string, transport *http.Transport, areForCalls bool) []link {
	transport = transport.Clone()
	transport.MaxIdleConnsPerHost = -1 // keeps no connection whose upgrade was refused
	dialer := &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	links := make([]link, len(urls))
	for i, url := range urls {
		links[i] = link{url: url, dialer: dialer, header: http.Header{"Authorization": {authorization}}, isForCalls: areForCalls}
	}
	return links
}

// current returns the link's socket. If there is none, it returns nil and begins to dial.
func (l *link) current() *socket {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.socket == nil {
		l.dialLocked("")
	}
	return l.socket
}

// seek tries to replace the socket by one to the node with the given id, in case the URL is that of a balancer.
func (l *link) seek(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dialLocked(node)
}

func (l *link) dialLocked(wanted string) {
	if l.isDialing || time.Now().Before(l.dialAt) {
		return
	}
	l.isDialing = true
	go l.keep(wanted, l.closes)
}

// keep dials a socket, and runs it until it closes.
func (l *link) keep(wanted string, closes int) {
	s := l.dial(wanted)
	l.mu.Lock()
	l.isDialing = false
	if s == nil || wanted != "" { // with several cells, the leader to seek keeps changing
		l.dialAt = time.Now().Add(redialPause)
	}
	retired := s
	if s != nil && closes == l.closes {
		retired, l.socket = l.socket, s
	}
	l.mu.Unlock()
	if retired != nil {
		retired.retire()
	}
	if s == nil {
		return
	}
	pause := watchInterval
	if wasSilent := s.run(); wasSilent {
		pause = redialPause
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.socket == s {
		l.socket = nil
		l.dialAt = time.Now().Add(pause)
	}
}

// dial returns a socket to the wanted node, or to any if wanted is empty. It returns nil after a failure. A line that is too
// slow for a dial within firstSilence gets no socket, because first attempts on it would be given up.
func (l *link) dial(wanted string) *socket {
	options := &websocket.DialOptions{Subprotocols: []string{record.Subprotocol}, HTTPHeader: l.header, HTTPClient: l.dialer}
	for range searchDials {
		ctx, cancel := context.WithTimeout(context.Background(), firstSilence)
		ws, resp, err := websocket.Dial(ctx, l.url+"/v1/socket", options)
		cancel()
		if err != nil {
			return nil
		}
		node := resp.Header.Get("Baton-Node")
		isUsable := ws.Subprotocol() == record.Subprotocol &&
			(!l.isForCalls || resp.Header.Get(record.CarriesHeader) == record.CarriesCalls)
		if isUsable && (wanted == "" || node == wanted) {
			s := newSocket(ws, node)
			s.isForCalls = l.isForCalls
			return s
		}
		_ = ws.CloseNow()
		if !isUsable {
			return nil
		}
	}
	return nil
}

// close lets the socket close after its last response. A later request dials again.
func (l *link) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closes++
	if l.socket != nil {
		l.socket.retire()
		l.socket = nil
	}
}
