package backend

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/wire/record"
	"github.com/baton-cluster/baton/test/rig"
)

// queueBurst returns a socket to a node that answers everything. A burst of requests has gathered before it began to write.
func queueBurst(t *testing.T) (*socket, []*call) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ws, err := websocket.Accept(w, r, nil)
		if err != nil {
			return
		}
		defer ws.CloseNow()
		ws.SetReadLimit(record.MessageBytesMax)
		for err == nil {
			var message, responses []byte
			_, message, _ = ws.Read(t.Context())
			requests, _ := record.Split(nil, message)
			for _, r := range requests {
				responses = record.Record{ID: r.ID, Number: http.StatusOK}.Append(responses)
			}
			err = ws.Write(t.Context(), websocket.MessageBinary, append(responses, record.Trailer...))
		}
	}))
	t.Cleanup(node.Close)
	ws, _, err := websocket.Dial(t.Context(), node.URL, nil)
	rig.Must(t, err)
	t.Cleanup(func() { _ = ws.CloseNow() })
	s, calls := newSocket(ws, "n1"), make([]*call, 1000)
	for i := range calls {
		if calls[i] = s.send(record.Record{Body: make([]byte, 1500)}); calls[i] == nil {
			t.Fatalf("request %d of a burst is left to HTTP", i)
		}
	}
	go s.write()
	t.Cleanup(func() { close(s.closed) })
	return s, calls
}

func TestBurstStaysOnTheSocket(t *testing.T) {
	s, calls := queueBurst(t)
	ended := make(chan struct{})
	go func() { defer close(ended); s.read() }()
	for i, k := range calls {
		select {
		case <-k.done:
		case <-ended:
			t.Fatalf("the socket has closed before request %d had its response", i)
		}
	}
}

func TestRequestsThatWaitForASlowLineAreNotSent(t *testing.T) {
	s := &socket{calls: map[uint32]*call{}, isSending: true} // a write is under way, and does not end
	first := s.send(record.Record{})
	for len(s.full) < unsentMessagesMax {
		s.send(record.Record{Body: make([]byte, record.BodyBytesMax)})
	}
	if s.send(record.Record{}) != nil {
		t.Error("the queue has no bound")
	}
	s.tick()
	if len(first.done) > 0 {
		t.Error("a request is withdrawn before it has waited for a whole interval")
	}
	s.tick()
	if first.status != record.StatusUseHTTP || len(s.full) > 0 {
		t.Errorf("the first request has the status %d, and %d messages still wait", first.status, len(s.full))
	}
}
