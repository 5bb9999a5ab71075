// Package sleepers is a workload for the simulation and for jepsen-lite: a back end that uses the keys of sessions which
// sleep, wake, end and are opened again, and that rotates the cookies of logins beside requests that end them all, and
// in groups that share a proposal.
//
// Each id has one writer, so its states form a sequence. The writer also sends requests again that have had their answers,
// as a stalled link would, and those must change nothing (R5). Readers at all nodes must each get a state that is no older
// than one that anybody had seen before, and no newer than the write under way (P4).
package sleepers

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/backend"
)

const (
	// Prefix begins the ids of the sessions.
	Prefix = "sleeper:"

	writesPerID = 30
	readers     = 2
	// idLife ends the use of an id long before the cluster forgets its idempotency keys.
	idLife = 4 * time.Minute
	// attemptTimeout bounds each request of a back end. It leaves time for a retry over HTTP.
	attemptTimeout = 3 * time.Second
)

// Request is a request of the HTTP API. Path follows /v1/sessions/, and Key is the idempotency key or empty.
type Request struct{ Method, Path, Body, Key string }

// String omits the padding in the body.
func (r Request) String() string {
	return fmt.Sprintf("{%s %s %s %s}", r.Method, r.Path, strings.ReplaceAll(r.Body, "xxxx", ""), r.Key)
}

// Response is a node's response. Status is 0 if there was none.
type Response struct {
	Status int
	Body   string
	// IsAsleep is set if the response has the header Baton-Leader.
	IsAsleep bool
}

func (r Response) isFinal() bool {
	var body struct{ Retryable bool }
	_ = json.Unmarshal([]byte(r.Body), &body) // only errors have that field
	return r.Status != 0 && r.Status != http.StatusRequestTimeout && !body.Retryable
}

// Load runs the workload. Its functions are required, and are called concurrently.
type Load struct {
	// Send makes one attempt at a random node.
	Send func(context.Context, *rand.Rand, Request) Response
	// Backends has a client for each node. They use the socket.
	Backends []*backend.Client
	// Crowded is like Backends, with a token whose quota is CrowdedQuota sessions. Only RunCrowd needs it.
	Crowded []*backend.Client
	// Pause waits for a random time of up to so many times the nodes' setting sleep-after.
	Pause    func(ctx context.Context, rng *rand.Rand, most float64)
	Complain func(kind, session, text string)

	// Asleep and Awake count the successful reads.
	Asleep, Awake, LateCopies atomic.Int64
	// These count the successful operations on logins.
	Loads, Saves, SavesTogether, EndedLogins atomic.Int64
}

func (l *Load) String() string {
	return fmt.Sprintf(
		"sleepers: %d reads asleep, %d awake, %d late copies; logins: %d loads, %d saves, %d in groups, %d ended",
		l.Asleep.Load(), l.Awake.Load(), l.LateCopies.Load(), l.Loads.Load(), l.Saves.Load(), l.SavesTogether.Load(), l.EndedLogins.Load(),
	)
}

// Close closes the back ends.
func (l *Load) Close() {
	for _, b := range slices.Concat(l.Backends, l.Crowded) {
		b.Close()
	}
}

func fork(rng *rand.Rand) *rand.Rand { return rand.New(rand.NewPCG(rng.Uint64(), 0)) }

// state is what a read of all keys returns. It is zero if there is no session.
type state struct {
	Exists bool
	Keys   struct {
		Step, Count int
		Pad         length
	}
}

// length is the length of a JSON string.
type length int

func (n *length) UnmarshalJSON(text []byte) error {
	*n = length(len(text) - len(`""`))
	return nil
}

// padLengths take a session's keys out of its header into rows, and back.
var padLengths = []length{0, 1500, 2500}

// session is the history of one id.
type session struct {
	*Load
	id string

	mu     sync.Mutex
	states []state
	seen   int       // the index of the latest state that a finished request has shown
	sent   []Request // the request that led to each state but the first
}

// Run uses one id after the other until ctx ends.
func (l *Load) Run(ctx context.Context, name string, rng *rand.Rand) {
	for n := 0; ctx.Err() == nil; n++ {
		s := &session{Load: l, id: fmt.Sprint(Prefix, name, "-", n), states: []state{{}}}
		ctx, cancel := context.WithTimeout(ctx, idLife)
		for step := 1; step <= writesPerID && ctx.Err() == nil; step++ {
			s.runStep(ctx, rng, step)
		}
		cancel()
	}
}

// runStep makes one write, with reads beside it and after it. Its pause may let the session fall asleep.
func (s *session) runStep(ctx context.Context, rng *rand.Rand, step int) {
	var reads sync.WaitGroup
	for range readers {
		rng := fork(rng)
		reads.Go(func() {
			s.read(ctx, rng)
			s.read(ctx, rng)
		})
	}
	s.write(ctx, rng, step)
	s.read(ctx, rng)
	reads.Wait()
	if rng.IntN(10) == 0 {
		s.Send(ctx, rng, Request{Method: http.MethodGet, Path: s.id + "/queries/echo"}) // wakes the session
	}
	s.Pause(ctx, rng, []float64{0.1, 0.1, 4}[rng.IntN(3)])
}

// drawWrite returns a new request, with the state and the status to which it must lead.
func (s *session) drawWrite(rng *rand.Rand, step int, before state) (req Request, after state, status int) {
	req = Request{Method: http.MethodPost, Path: s.id + "/keys", Key: fmt.Sprint(step)}
	after, status = before, http.StatusOK
	after.Exists = true
	switch rng.IntN(8) {
	case 0:
		req.Method, req.Path = http.MethodDelete, s.id
		after, status = state{}, http.StatusNoContent
	case 1:
		req.Body = `{"deadline_ms":1}`
		after = state{}
	case 2, 3:
		req.Body = fmt.Sprintf(`{"clear":true,"set":{"step":%d},"ttl_s":"never"}`, step)
		req.Path += "?open"
		after = state{Exists: true}
		after.Keys.Step = step
		return req, after, status
	case 4, 5:
		pad := padLengths[rng.IntN(len(padLengths))]
		req.Body = fmt.Sprintf(`{"set":{"step":%d,"pad":%q}}`, step, strings.Repeat("x", int(pad)))
		after.Keys.Step, after.Keys.Pad = step, pad
		if rng.IntN(3) == 0 {
			req.Body = fmt.Sprintf(`{"set":{"step":%d},"if_version":"other"}`, step)
			after, status = before, http.StatusConflict
		}
	default:
		req.Path += "/count/incr"
		after.Keys.Count++
	}
	if !before.Exists {
		return req, before, http.StatusNotFound
	}
	return req, after, status
}

func (s *session) write(ctx context.Context, rng *rand.Rand, step int) {
	s.mu.Lock()
	before := s.states[len(s.states)-1]
	req, after, status := s.drawWrite(rng, step, before)
	isLate := step > 1 && rng.IntN(3) == 0
	if isLate {
		req, after = s.sent[rng.IntN(len(s.sent))], before
		s.LateCopies.Add(1)
	}
	s.states, s.sent = append(s.states, after), append(s.sent, req)
	s.mu.Unlock()

	resp := s.Send(ctx, rng, req)
	for ; !resp.isFinal(); resp = s.Send(ctx, rng, req) {
		s.Pause(ctx, rng, 0.1)
		if ctx.Err() != nil {
			return
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen = len(s.states) - 1
	if !isLate && resp.Status != status {
		s.Complain("sleeper", s.id, fmt.Sprintf("got %v in the state %v, want the status %d, after %v", resp, before, status, s.sent))
	}
}

func (s *session) read(ctx context.Context, rng *rand.Rand) {
	s.mu.Lock()
	oldest := s.seen
	s.mu.Unlock()
	fetch := s.fetchOverHTTP
	if rng.IntN(2) == 0 {
		fetch = s.fetchOverSocket
	}
	got, ok := fetch(ctx, rng)
	if !ok {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.states[oldest:], got)
	if i < 0 {
		s.Complain("sleeper", s.id, fmt.Sprintf("a read got %v, want one of %v, after %v", got, s.states[oldest:], s.sent))
	}
	s.seen = max(s.seen, oldest+i)
}

func (s *session) fetchOverHTTP(ctx context.Context, rng *rand.Rand) (got state, ok bool) {
	switch resp := s.Send(ctx, rng, Request{Method: http.MethodGet, Path: s.id + "/keys"}); {
	case !resp.isFinal():
		return got, false
	case resp.Status == http.StatusNotFound:
		return got, true
	case resp.Status != http.StatusOK || json.Unmarshal([]byte(resp.Body), &got) != nil:
		s.Complain("sleeper", s.id, fmt.Sprint("a read got ", resp))
		return got, false
	case resp.IsAsleep:
		s.Asleep.Add(1)
	default:
		s.Awake.Add(1)
	}
	got.Exists = true
	return got, true
}

func (s *session) fetchOverSocket(ctx context.Context, rng *rand.Rand) (got state, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	contents, err := s.Backends[rng.IntN(len(s.Backends))].Session(s.id).GetAll(ctx)
	if err != nil {
		return got, backend.IsGone(err)
	}
	got.Exists = true
	for key, into := range map[string]any{"step": &got.Keys.Step, "count": &got.Keys.Count, "pad": &got.Keys.Pad} {
		_ = json.Unmarshal(contents.Keys[key], into) // a key that is missing or damaged stays 0
	}
	return got, true
}
