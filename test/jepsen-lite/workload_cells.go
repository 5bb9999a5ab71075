package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
)

const (
	probePrefix = "jl-"
	// witnessCount gives a witness to each handoff of the largest size.
	witnessCount = 32
	// holdFor is how long a handoff waits for a probe at most.
	holdFor = 150 * time.Millisecond
	// nodeCallPause is between two calls of one node to one session.
	nodeCallPause = 400 * time.Millisecond
)

// cellProbes is the load that aims at the invariants of cells/DESIGN.md. It uses the HTTP API, in which a
// caller chooses the node.
type cellProbes struct {
	*load
	http *httpClient
	jobs sync.WaitGroup
	// witnesses are counters without clients, evenly spread over the slots. They are idle until they have moved.
	witnesses []string
	epochs    [witnessCount]uint64 // the latest of each witness
	called    []string             // sessions that all nodes call: one stays in the first cell, and one moves
	tokens    map[string]string    // open tokens that have been used, by session
}

// open opens the probes' sessions, except for the witnesses.
func (p *cellProbes) open(ctx context.Context) error {
	token, _, err := p.cluster.admin.CreateAPIToken(ctx, admin.APITokenRequest{Name: "probes", Prefix: probePrefix})
	if err != nil {
		return err
	}
	p.http, p.tokens = newHTTPClient(p.cluster, 0, token), map[string]string{}
	for i := range witnessCount {
		p.witnesses = append(
			p.witnesses,
			idInSlots(fmt.Sprint(probePrefix, "witness-", i), i*wire.Slots/witnessCount, (i+1)*wire.Slots/witnessCount),
		)
	}
	p.called = []string{idInSlots(probePrefix+"called-0", 0, 1), movingID(probePrefix + "called-1")}
	if err := p.openAll(ctx, p.called); err != nil {
		return err
	}
	for i := range 4 {
		id := movingID(fmt.Sprint(probePrefix, "once-", i))
		t, err := p.cluster.admin.CreateOpenToken(ctx, admin.OpenTokenRequest{Session: id, LifeUS: time.Hour.Microseconds()})
		if err != nil {
			return err
		}
		p.tokens[id] = t.Token
		s, err := p.openWithToken(ctx, id)
		if err == nil {
			err = s.Destroy(ctx)
		}
		if err != nil {
			return fmt.Errorf("using the open token of %s: %w", id, err)
		}
	}
	return nil
}

// openAll opens sessions without activating them.
func (p *cellProbes) openAll(ctx context.Context, ids []string) error {
	for _, id := range ids {
		open := httpRequest{method: http.MethodPut, path: id, body: fmt.Sprintf(`{"ttl_s":%.0f}`, lifeTTL.Seconds())}
		if resp, err := p.retry(ctx, open, 0); err != nil || resp.status/100 != 2 {
			return fmt.Errorf("opening %s: %v, %v", id, resp, err)
		}
	}
	return nil
}

// probeTimeoutMS is the timeout of a request that may wait for a fault's end.
const probeTimeoutMS = 10_000

// retry sends a request to one node until a response is not retryable, for at most stepLimit.
func (p *cellProbes) retry(ctx context.Context, req httpRequest, node int) (httpResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	for ; ; pause(ctx, 100*time.Millisecond) {
		resp, err := p.http.send(ctx, req, node, probeTimeoutMS)
		if err == nil && !resp.failure().Retryable || ctx.Err() != nil {
			return resp, errors.Join(err, ctx.Err())
		}
	}
}

func (p *cellProbes) openWithToken(ctx context.Context, id string) (*baton.Session, error) {
	return p.clients[0].Open(context.WithValue(ctx, userKey{}, p.tokens[id]), baton.OpenOptions{ID: id})
}

// replayTokens presents each open token again (C7).
func (p *cellProbes) replayTokens(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, opLimit)
	defer cancel()
	for id := range p.tokens {
		if _, err := p.openWithToken(ctx, id); err == nil {
			p.complain("token", id, "its open token has worked twice")
		}
	}
}

// checkFinal reports a violation if a request for an existing session has failed with an error that is not retryable.
func (p *cellProbes) checkFinal(id string, node int, resp httpResponse) {
	// client_gone: the calling node was fenced.
	if e := resp.failure(); resp.status >= http.StatusBadRequest && !e.Retryable && e.Code != "key_not_found" && e.Code != "client_gone" {
		p.complain("existing", id, fmt.Sprintf("n%d has responded %v", node+1, resp))
	}
}

// checkExists checks at one node that a session is not unknown (C1), and that its id cannot be opened (C3). It
// returns at once.
func (p *cellProbes) checkExists(ctx context.Context, id string, node int) {
	for _, req := range []httpRequest{{method: http.MethodGet, path: id + "/keys/none"}, {method: http.MethodPut, path: id}} {
		p.jobs.Go(func() {
			resp, _ := p.http.send(ctx, req, node, 1000) // the node may be down
			p.checkFinal(id, node, resp)
			if resp.status == http.StatusCreated {
				p.complain("opened twice", id, fmt.Sprintf("n%d has opened it, although it exists", node+1))
			}
		})
	}
}

// checkExported looks for a session in each cell, while its export is committed and its import is held back.
func (p *cellProbes) checkExported(ctx context.Context, leader int, id string) {
	if !strings.HasPrefix(id, probePrefix) || !slices.Contains(slices.Concat(p.ids(), p.called), id) {
		return // it may have ended
	}
	for k := range p.cluster.cells {
		p.checkExists(ctx, id, nodesOf(k)[leader%cellSize])
	}
	pause(ctx, holdFor)
}

// incr increments a witness's counter at one node, and records the outcome.
func (p *cellProbes) incr(ctx context.Context, id string, node int) {
	op := history.Op{Client: p.number(), Session: id, Key: "n", Kind: history.Incr, Arg: "1", Call: p.rec.Now(), Outcome: history.Unknown}
	resp, _ := p.http.send(ctx, httpRequest{method: http.MethodPost, path: id + "/keys/n/incr"}, node, probeTimeoutMS)
	op.Return = p.rec.Now()
	if resp.status == http.StatusOK {
		op.Outcome, op.Ret = history.OK, strings.TrimSpace(resp.body)
	}
	p.rec.Add(op)
	p.checkFinal(id, node, resp)
}

// writeImported changes a witness before the source has learned of its import, which may thus be repeated (C4).
func (p *cellProbes) writeImported(ctx context.Context, node int, id string) {
	if slices.Contains(p.witnesses, id) {
		hold, done := context.WithTimeout(ctx, holdFor)
		p.jobs.Go(func() {
			defer done()
			p.incr(ctx, id, node)
		})
		<-hold.Done()
	}
}

// checkFenced is called for a session that has left a node without a freeze. That node must have been fenced (C2).
func (p *cellProbes) checkFenced(ctx context.Context, node int, id string) {
	ctx, cancel := context.WithTimeout(ctx, adminLimit)
	defer cancel()
	c := p.cluster
	explained, _ := c.each[node].Explain(ctx, id) // no verdict after an error
	slices.Reverse(explained.Changes)
	status, _ := c.each[node].InCell(cellName(c.cellOf(node))).Status(ctx)
	for _, n := range status.Nodes {
		// At 0 the session has not left yet: the node has ended its own incarnation.
		at := slices.IndexFunc(explained.Changes, func(o admin.OwnerChange) bool { return o.Owner == n.Name || o.Owner == n.ID })
		if i, _ := c.index(n.Name); i == node && at > 0 && n.State == "active" && n.Incarnation == explained.Changes[at].Incarnation {
			p.complain("no freeze", id, "it has left "+n.Name+", which was neither frozen nor fenced")
		}
	}
}

// callFromAllNodes makes calls without idempotency keys until ctx ends. Only a node repeats such a call, and its
// deduplication window must keep it from taking effect twice (C8).
func (p *cellProbes) callFromAllNodes(ctx context.Context) {
	var wg sync.WaitGroup
	for node := range p.cluster.n {
		for _, id := range p.called {
			wg.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					resp, _ := p.http.send(
						ctx,
						httpRequest{method: http.MethodPost, path: fmt.Sprintf("%s/keys/%d-%d/incr", id, node, i)},
						node,
						probeTimeoutMS,
					)
					p.checkFinal(id, node, resp)
					if resp.status == http.StatusOK && strings.TrimSpace(resp.body) != "1" {
						p.complain(
							"duplicated",
							id,
							fmt.Sprintf("call %d of n%d has taken effect %s times", i, node+1, strings.TrimSpace(resp.body)),
						)
					}
					pause(ctx, nodeCallPause/2+rand.N(nodeCallPause))
				}
			})
		}
	}
	wg.Wait()
}

// checkEpochs checks that no witness's epoch has fallen since the last call (C5).
func (p *cellProbes) checkEpochs(ctx context.Context) error {
	for i, id := range p.witnesses {
		s, err := p.cluster.admin.Session(ctx, id)
		switch {
		case isGone(err):
			p.complain(check.SessionLost, id, err.Error())
		case err != nil:
			return err
		case s.Epoch < p.epochs[i]:
			p.complain("epochs", id, fmt.Sprintf("its epoch has fallen from %d to %d", p.epochs[i], s.Epoch))
		}
		p.epochs[i] = s.Epoch
	}
	return nil
}

// findWitnesses returns a witness for each cell, by the cell's number.
func (p *cellProbes) findWitnesses(ctx context.Context) (map[int]string, error) {
	homes := map[int]string{}
	for _, id := range slices.Backward(p.witnesses) {
		s, err := p.cluster.admin.Session(ctx, id) // it may sleep, and then has no owner
		if err != nil {
			return nil, err
		}
		for k := range p.cluster.cells {
			if cellName(k) == s.Cell {
				homes[k] = id
			}
		}
		if len(homes) == p.cluster.cells {
			return homes, nil
		}
	}
	return nil, fmt.Errorf("only these cells have witnesses: %v", homes)
}

// checkStoppedCell checks at each running node that the sessions of the running cells are served, and that a request
// for a session of the stopped cell gets a retryable error. homes is the result of findWitnesses.
func (p *cellProbes) checkStoppedCell(ctx context.Context, stopped int, homes map[int]string) {
	var wg sync.WaitGroup
	for node := range p.cluster.n {
		for k, id := range homes {
			switch {
			case p.cluster.cellOf(node) == stopped:
			case k == stopped:
				wg.Go(func() {
					for _, req := range []httpRequest{{method: http.MethodPost, path: id + "/keys/none/incr"}, {method: http.MethodPut, path: id}} {
						if resp, err := p.http.send(ctx, req, node, 700); err == nil && !resp.failure().Retryable {
							p.complain("stopped cell", id, fmt.Sprintf("its cell is down, and n%d has responded %v", node+1, resp))
						}
					}
				})
			default:
				wg.Go(func() {
					resp, err := p.retry(ctx, httpRequest{http.MethodPost, id + "/keys/beside/incr", "", strconv.Itoa(node)}, node)
					if resp.status != http.StatusOK && ctx.Err() == nil {
						p.complain(
							"stopped cell",
							id,
							fmt.Sprintf("only cell %s is down, and n%d has responded %v, %v", cellName(stopped), node+1, resp, err),
						)
					}
				})
			}
		}
	}
	wg.Wait()
}

// finish checks the probes' sessions in the remaining cell, unless ctx has ended.
func (p *cellProbes) finish(ctx context.Context) {
	defer p.http.http.CloseIdleConnections()
	p.jobs.Wait()
	if ctx.Err() != nil {
		return
	}
	p.replayTokens(ctx)
	by := history.BySession(p.rec.Ops())
	for _, id := range p.witnesses {
		resp, err := p.retry(ctx, httpRequest{method: http.MethodGet, path: id + "/keys/n"}, 0)
		if resp.status != http.StatusOK && resp.failure().Code != "key_not_found" {
			p.complain(classifyResponse(resp, err), id, fmt.Sprintf("no final read: %v, %v", resp, err))
			return
		}
		sum, _ := strconv.ParseInt(strings.TrimSpace(resp.body), 10, 64) // 0 without the key
		_, bad := check.Counter(id, by[id], sum)
		for _, v := range bad {
			p.complain(v.Check, id, v.Detail)
		}
	}
}
