package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/mesh"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
)

// Before the first fault, callers overload the apps with a handler that blocks the thread. The other workloads go on. Each
// journal must end with the calls that were acknowledged, and without those that were refused.

const (
	// overloadJournals have one caller each. Together they give each app about half a second of work.
	overloadJournals = 48
	// refusalsMin is how many calls of Go clients, and how many over HTTP, must be refused before the overload ends.
	refusalsMin = 50
	// overloadLimit is how long that may take.
	overloadLimit = 30 * time.Second
	// refusalPause is shorter than a refusal asks for, so that the overload lasts.
	refusalPause = 100 * time.Millisecond
	// shortDeadline ends most calls of Go clients that wait out the overload.
	shortDeadline = 500 * time.Millisecond
)

// overloadCounts is the overload's part of the report.
type overloadCounts struct {
	Served      int `json:"served"`
	RefusedGo   int `json:"refused_go"`
	RefusedHTTP int `json:"refused_http"`
	Retried     int `json:"retried"` // refused calls that then succeeded with their idempotency keys
}

func (c *overloadCounts) isEnough() bool {
	return min(c.RefusedGo, c.RefusedHTTP) >= refusalsMin && c.Retried > 0
}

// overload is the phase of a run in which calls are shed.
type overload struct {
	*torture
	end func()

	countsMu sync.Mutex
	totals   overloadCounts
}

// runOverload returns when enough calls have been refused, and their journals are checked.
func (t *torture) runOverload(ctx context.Context) *overloadCounts {
	t.say("overloading the apps")
	before, errBefore := t.cluster.incarnations(ctx)
	span, end := context.WithTimeout(ctx, overloadLimit)
	defer end()
	o := &overload{torture: t, end: end}
	var wg sync.WaitGroup
	for i := range overloadJournals {
		wg.Go(func() {
			id := fmt.Sprintf("%soverload-%d", journalPrefix, i)
			if err := o.runJournal(ctx, span, i, id); err != nil {
				t.complain(check.Violation{Check: classify("overload", err), Session: id, Detail: err.Error()})
			}
		})
	}
	wg.Wait()
	if ctx.Err() != nil {
		return &o.totals
	}
	if !o.totals.isEnough() {
		t.complain(check.Violation{Check: "no shedding", Detail: fmt.Sprintf("too few calls were shed: %+v", o.totals)})
	}
	after, errAfter := t.cluster.incarnations(ctx)
	if err := errors.Join(errBefore, errAfter); err != nil {
		t.complain(check.Violation{Check: check.Undecided, Detail: "the nodes' states around the overload: " + err.Error()})
	} else if !maps.Equal(before, after) {
		t.complain(check.Violation{Check: "false alarm", Detail: fmt.Sprintf("a node was fenced: %v became %v", before, after)})
	}
	t.say("the overload has ended")
	return &o.totals
}

// incarnations returns the incarnation of each active node, by name.
func (c *cluster) incarnations(ctx context.Context) (map[string]uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, adminLimit)
	defer cancel()
	status, err := c.admin.Status(ctx)
	all := map[string]uint64{}
	for _, n := range status.Nodes {
		if n.State == "active" {
			all[n.Name] = n.Incarnation
		}
	}
	return all, err
}

// count updates the totals, and ends the overload once they are enough.
func (o *overload) count(total *int) {
	o.countsMu.Lock()
	defer o.countsMu.Unlock()
	*total++
	if o.totals.isEnough() {
		o.end()
	}
}

// runJournal opens a journal, calls it until span ends, and checks it. All journals are at one node, because each node
// measures the wait of its own runs.
func (o *overload) runJournal(ctx, span context.Context, i int, id string) error {
	ctx, cancel := context.WithTimeout(ctx, overloadLimit+finalLimit)
	defer cancel()
	host := i % o.clients
	if usesURLs(host) { // such a client cannot choose its node
		host = 0
	}
	s, err := o.load.clients[host].Open(ctx, baton.OpenOptions{ID: id, TTL: lifeTTL, Node: mesh.Node(0)})
	if err != nil {
		return err
	}
	defer leave(s)
	rng := rand.New(rand.NewPCG(o.seed, uint64(6<<20+i)))
	var ops []check.JournalOp
	for span.Err() == nil {
		op := check.JournalOp{ID: strconv.FormatUint(rng.Uint64(), 36)}
		if i%2 == 0 {
			err = o.callWithGo(ctx, s, &op, rng)
		} else {
			err = o.callOverHTTP(ctx, id, &op, rng)
		}
		if err != nil {
			return err
		}
		ops = append(ops, op)
		if op.Outcome == history.Fail {
			pause(span, refusalPause)
		}
	}

	resp, err := o.http.callers[0].retry(ctx, httpRequest{method: http.MethodGet, path: id + "/queries/all"}, 0, rng)
	if err != nil {
		return errors.Join(err, ctx.Err())
	}
	var final journalState
	if err := decodeResponse(resp, &final); err != nil {
		return err
	}
	o.complain(check.Journal(id, ops, final.IDs)...)
	return o.cluster.admin.CloseSession(ctx, admin.SessionAct{ID: id}) // its user may not, because it has a type
}

// callWithGo makes one call, and sets its outcome in op. Most calls have a short deadline. The others must succeed.
func (o *overload) callWithGo(ctx context.Context, s *baton.Session, op *check.JournalOp, rng *rand.Rand) error {
	givesUp := rng.IntN(8) > 0
	if givesUp {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, shortDeadline)
		defer cancel()
	}
	reply, err := s.Call(ctx, "block", []byte(strconv.Quote(op.ID)))
	if givesUp && errors.Is(err, baton.ErrDeadlineExceeded) {
		op.Outcome = history.Unknown
		return nil
	}
	if givesUp && errors.Is(err, baton.ErrOverloaded) {
		op.Outcome = history.Fail
		o.count(&o.totals.RefusedGo)
		return nil
	}
	if err != nil {
		return err
	}
	op.Outcome = history.OK
	o.count(&o.totals.Served)
	return json.Unmarshal(reply.Payload, &op.Reply)
}

// callOverHTTP makes one call, and sets its outcome in op. It gives up most refused calls. It retries the others with
// their key until they succeed, and then once more.
func (o *overload) callOverHTTP(ctx context.Context, journal string, op *check.JournalOp, rng *rand.Rand) error {
	client := o.http.callers[rng.IntN(o.clients)]
	req := httpRequest{http.MethodPost, journal + "/calls/block", strconv.Quote(op.ID), op.ID}
	resp, err := client.send(ctx, req, rng.IntN(o.nodes), int(opLimit.Milliseconds()))
	if err != nil {
		return err
	}
	op.Outcome = history.OK
	if resp.failure().Code != "overloaded" {
		o.count(&o.totals.Served)
		return decodeResponse(resp, &op.Reply)
	}
	if !resp.asksToWait {
		return fmt.Errorf("the refusal %v has no Retry-After", resp)
	}
	o.count(&o.totals.RefusedHTTP)
	if rng.IntN(4) > 0 {
		op.Outcome = history.Fail
		return nil
	}
	if resp, err = client.retry(ctx, req, rng.IntN(o.nodes), rng); err != nil {
		return errors.Join(err, ctx.Err())
	}
	o.count(&o.totals.Retried)
	again, err := client.retry(ctx, req, rng.IntN(o.nodes), rng)
	if err != nil {
		return errors.Join(err, ctx.Err())
	}
	if again.String() != resp.String() {
		return fmt.Errorf("the key %s got %v, and then %v", req.key, resp, again)
	}
	return decodeResponse(resp, &op.Reply)
}

// decodeResponse decodes the JSON of a response that must be a success.
func decodeResponse(resp httpResponse, v any) error {
	if resp.status != http.StatusOK {
		return fmt.Errorf("a request got %v", resp)
	}
	return json.Unmarshal([]byte(resp.body), v)
}
