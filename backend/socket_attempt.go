package backend

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/internal/wire/record"
)

// detourTime is how long the requests for a method go over HTTP after a node has sent one there. Otherwise each query with a large
// reply would run twice.
const detourTime = 10 * time.Second

// detours has the end of each method's detourTime. It is safe for concurrent use.
type detours struct{ until sync.Map }

func (d *detours) begin(method string) { d.until.Store(method, time.Now().Add(detourTime)) }

func (d *detours) has(method string) bool {
	until, has := d.until.Load(method)
	if has && time.Now().After(until.(time.Time)) {
		d.until.Delete(method)
	}
	return has
}

// trySocket makes a request's first attempt. It returns nil if the request has not been served, and is to begin over HTTP.
func (c *Client) trySocket(ctx context.Context, node int, req *request, timeout time.Duration) *attempt {
	var s *socket
	switch {
	case len(req.body) > record.BodyBytesMax:
	case req.isQuick:
		s = c.links[node].current()
	case req.handler != "" && !c.detours.has(req.handler):
		s = c.callLinks[node].current()
	}
	if s == nil {
		return nil
	}
	timeoutMS := min(timeoutOfNode(timeout), time.Minute).Milliseconds()
	k := s.send(record.Record{Number: uint16(timeoutMS), Head: req.head(ctx), Body: req.body})
	if k == nil {
		return nil
	}
	await := func(ctx context.Context, late <-chan struct{}) (a *attempt, isLate bool) {
		select {
		case <-k.done:
			return c.outcomeOf(node, req, s, k), false
		case <-late:
			isLate = true
		case <-ctx.Done():
			s.cancel(k)
		}
		return &attempt{node: node, temporary: true}, isLate
	}
	a, isLate := await(ctx, k.late)
	if isLate {
		a.rest = func(ctx context.Context) *attempt {
			a, _ := await(ctx, nil)
			return a
		}
	}
	return a
}

// outcomeOf returns the outcome of a request that has ended on its socket, or nil if the node has sent it to HTTP.
func (c *Client) outcomeOf(node int, req *request, s *socket, k *call) *attempt {
	a := &attempt{node: node, temporary: true}
	switch {
	case k.status == record.StatusUseHTTP:
		if req.handler != "" {
			c.detours.begin(req.handler)
		}
		return nil
	case k.status == 0:
		a.err = api.Errorf(api.Unavailable, "no response on the socket to %s", c.urls[node])
		a.wasSilent = true
	case k.head == "" && k.status < http.StatusMultipleChoices:
		c.router.learnLeader(node, req.session, s.node)
		return &attempt{node: node, body: k.body}
	default:
		c.readRecord(a, req, s, k)
	}
	return a
}

// readRecord sets the outcome of an attempt from the response on a socket.
func (c *Client) readRecord(a *attempt, req *request, s *socket, k *call) {
	a.header = http.Header{"Baton-Node": {s.node}}
	for line := range strings.SplitSeq(k.head, "\n") {
		name, value, _ := strings.Cut(line, ":")
		a.header[name] = []string{value}
	}
	if k.status < http.StatusMultipleChoices {
		a.body, a.temporary = k.body, false
	} else {
		a.fail(c, req, k.status, k.body)
	}
	if a.temporary {
		return
	}
	c.router.learn(a.node, req.session, a.header)
	if leader := a.header.Get("Baton-Leader"); leader != "" && leader != s.node && len(c.urls) == 1 && !s.isForCalls {
		c.links[a.node].seek(leader)
	}
}

// head returns the head of a request's record.
func (r *request) head(ctx context.Context) []byte {
	head := r.method + " /v1/" + r.path
	if r.key != "" {
		head += "\nIdempotency-Key:" + r.key
	}
	if !r.isOfLogins {
		head += "\nContent-Type:" + r.contentType()
	}
	if parent := tracing.FromContext(ctx); parent != "" {
		head += "\nTraceparent:" + parent
	}
	return []byte(head)
}
