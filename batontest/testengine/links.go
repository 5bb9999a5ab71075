package testengine

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"sync"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/worker/app"
)

// appToken is the API token of all apps.
const appToken = "test-engine"

// links connects the apps in the kit's process to the node. Each app has a real WebSocket to the pool, whose other end
// is here and answers the node's pings. So an app never counts as silent, however long it stops at a breakpoint.
//
// From the messages that pass, links knows which runs and attempts the apps are executing.
type links struct {
	client   *http.Client
	recorder *recorder

	mu      sync.Mutex
	sockets map[uint64]*websocket.Conn // by app
	working map[work]string            // the type of the message that began each run and each attempt
	// hasMessages is set if the apps have got a message since the kit's last order, and hasRoomMessages if they may
	// react to one with messages of their own accord.
	hasMessages, hasRoomMessages bool
}

// work names a run or an attempt.
type work struct{ app, id uint64 }

// header has the fields that all messages of the app protocol share.
type header struct {
	Type string
	ID   uint64
}

// parseHeader reads a message only as far as its type and its id, which come first in a large message.
func parseHeader(message []byte) (h header, err error) {
	decoder := json.NewDecoder(bytes.NewReader(message))
	_, err = decoder.Token()
	for err == nil && decoder.More() && (h.Type == "" || h.ID == 0) {
		var key json.Token
		switch key, err = decoder.Token(); {
		case err != nil:
		case key == "type":
			err = decoder.Decode(&h.Type)
		case key == "id":
			err = decoder.Decode(&h.ID)
		default:
			err = decoder.Decode(new(json.RawMessage))
		}
	}
	return h, err
}

func newLinks(pool *app.Pool, recorder *recorder) *links {
	return &links{
		client: batontest.HTTPClient(pool), recorder: recorder, sockets: map[uint64]*websocket.Conn{}, working: map[work]string{},
	}
}

// connect opens the connection of an app, which must then send its hello.
func (l *links) connect(id uint64) error {
	socket, _, err := websocket.Dial(context.Background(), "ws://node"+app.Path, &websocket.DialOptions{
		Subprotocols: []string{app.Subprotocol},
		HTTPHeader:   http.Header{"Authorization": {"Bearer " + appToken}},
		HTTPClient:   l.client,
	})
	if err != nil {
		return err
	}
	socket.SetReadLimit(-1)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sockets[id] = socket
	go l.readFrames(id, socket)
	return nil
}

// send passes a message of an app to the node. It drops the message if the connection has ended.
func (l *links) send(id uint64, message json.RawMessage) error {
	h, err := parseHeader(message)
	if err != nil {
		return err
	}
	l.mu.Lock()
	socket := l.sockets[id]
	if h.Type == "result" || h.Type == "miss" || h.Type == "busy" {
		delete(l.working, work{id, h.ID})
	}
	l.mu.Unlock()
	if socket != nil {
		// If the node has ended the connection, it has sent the reason to the app.
		_ = socket.Write(context.Background(), websocket.MessageText, fmt.Appendf(nil, "[%s]", message))
	}
	return nil
}

// readFrames passes the node's messages to the kit, until the connection ends.
func (l *links) readFrames(id uint64, socket *websocket.Conn) {
	defer l.disconnect(id)
	for {
		_, frame, err := socket.Read(context.Background())
		if err != nil {
			return
		}
		// The node ends each message of a frame with a newline, after its "[" or ",". Its JSON has no other newline.
		for line := range bytes.Lines(frame) {
			if h, err := parseHeader(line[1:]); err == nil {
				l.track(id, h)
			}
		}
		l.recorder.add(event{Type: "app", App: id, Messages: bytes.ReplaceAll(frame, []byte("\n"), nil)})
	}
}

// track records a message of the node to an app.
func (l *links) track(id uint64, h header) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch w := (work{id, h.ID}); {
	case h.Type == "nodes":
		return
	case h.Type == "run" || h.Type == "task":
		l.working[w] = h.Type
	case l.working[w] == "":
		l.hasRoomMessages = true
	case h.Type == "cancel":
		delete(l.working, w)
	}
	l.hasMessages = true
}

// disconnect ends the connection of an app, as the end of its process does.
func (l *links) disconnect(id uint64) {
	l.mu.Lock()
	socket := l.sockets[id]
	delete(l.sockets, id)
	maps.DeleteFunc(l.working, func(w work, _ string) bool { return w.app == id })
	l.mu.Unlock()
	if socket != nil {
		_ = socket.CloseNow()
	}
}

func (l *links) closeAll() {
	l.mu.Lock()
	sockets := maps.Clone(l.sockets)
	l.mu.Unlock()
	for id := range sockets {
		l.disconnect(id)
	}
}

// beginTurn records that the apps have reacted to all messages so far.
func (l *links) beginTurn() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hasMessages = false
	l.hasRoomMessages = false
}

// appStatus is what the apps are doing.
type appStatus struct {
	hasRuns, hasAttempts         bool
	hasMessages, hasRoomMessages bool // as in links
}

func (l *links) status() appStatus {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := appStatus{hasMessages: l.hasMessages, hasRoomMessages: l.hasRoomMessages}
	for _, kind := range l.working {
		s.hasRuns = s.hasRuns || kind == "run"
		s.hasAttempts = s.hasAttempts || kind == "task"
	}
	return s
}
