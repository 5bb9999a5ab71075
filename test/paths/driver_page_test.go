package paths

import (
	"context"
	"encoding/json"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/rig"
)

// pages is a Node.js process that runs page.mjs, and in it all clients of pages.
type pages struct {
	lastID atomic.Int64

	mu       sync.Mutex
	requests *json.Encoder
	waiting  map[int64]func(pageResponse)
}

type pageRequest map[string]any

type pageResponse struct {
	ID            int64
	More, Gap     bool // More is set for a push
	Value         json.RawMessage
	Code, Message string
}

func startPages(t *testing.T) *pages {
	stdin, stdout := startScript(t, "node", "page.mjs")
	p := &pages{requests: json.NewEncoder(stdin), waiting: map[int64]func(pageResponse){}}
	go func() {
		for responses := json.NewDecoder(stdout); ; {
			var r pageResponse
			if responses.Decode(&r) != nil {
				return
			}
			p.mu.Lock()
			receive := p.waiting[r.ID]
			p.mu.Unlock()
			if receive != nil {
				receive(r)
			}
		}
	}()
	return p
}

// run sends a request, and returns its last response. It passes the earlier ones to deliver.
func (p *pages) run(ctx context.Context, operation string, req pageRequest, deliver func(event)) (out output, _ error) {
	id, done := p.lastID.Add(1), make(chan pageResponse, 1)
	req["id"], req["operation"] = id, operation
	p.send(req, id, func(r pageResponse) {
		if !r.More {
			done <- r
			return
		}
		var push output
		_ = json.Unmarshal(r.Value, &push)
		deliver(event{push.N, r.Gap})
	})
	select {
	case r := <-done:
		if r.Code != "" {
			return out, refusal{r.Code, r.Message}
		}
		_ = json.Unmarshal(r.Value, &out) // only calls and queries have a value
		return out, nil
	case <-ctx.Done():
		p.send(pageRequest{"operation": "cancel", "request": id}, id, nil)
		return out, ctx.Err()
	}
}

func (p *pages) send(req pageRequest, id int64, receive func(pageResponse)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting[id] = receive
	_ = p.requests.Encode(req) // if the process has ended, the test fails at its deadline
}

type pageClient struct {
	*pages
	t  *testing.T
	id int64
}

func dialPage(t *testing.T, c *cluster, l login) client {
	client := pageClient{c.pages, t, c.pages.lastID.Add(1)}
	_, err := client.run(
		t.Context(),
		"dial",
		pageRequest{"client": client.id, "nodes": []string{"http://" + l.addr}, "credentials": l.credentials},
		nil,
	) // it learns of the others
	rig.Must(t, err)
	return client
}

// newSession returns a handle that leaves its session when the test ends.
func (c pageClient) newSession() pageSession {
	s := pageSession{pages: c.pages, id: c.lastID.Add(1)}
	c.t.Cleanup(func() { c.send(pageRequest{"operation": "leave", "session": s.id}, 0, nil) })
	return s
}

func (c pageClient) open(ctx context.Context, id string) error {
	_, err := c.run(ctx, "open", pageRequest{"client": c.id, "session": c.newSession().id, "name": id}, nil)
	return err
}

func (c pageClient) session(id string, secret []byte) session {
	s := c.newSession()
	s.name = id
	operation := "resume"
	if secret == nil {
		operation = "login"
	}
	_, err := c.run(
		c.t.Context(),
		operation,
		pageRequest{"client": c.id, "session": s.id, "name": id, "ticket": baton.Ticket(id, secret)},
		nil,
	)
	rig.Must(c.t, err)
	return s
}

type pageSession struct {
	*pages
	id   int64
	name string // the session's id
}

func (s pageSession) call(ctx context.Context, method string, in input) (output, error) {
	return s.run(ctx, "call", pageRequest{"session": s.id, "name": methodOf(s.name, method), "input": in}, nil)
}

func (s pageSession) query(ctx context.Context, method string, in input) (output, error) {
	return s.run(ctx, "query", pageRequest{"session": s.id, "name": methodOf(s.name, method), "input": in}, nil)
}

func (s pageSession) listen(ctx context.Context, deliver func(event)) error {
	_, err := s.run(ctx, "listen", pageRequest{"session": s.id}, deliver)
	return err
}

func (s pageSession) leave(ctx context.Context) error {
	_, err := s.run(ctx, "leave", pageRequest{"session": s.id}, nil)
	return err
}
