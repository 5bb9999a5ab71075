package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
)

// HTTP callers append ids to journals, which are sessions of the app in app.mjs. The id of a call is
// also its idempotency key. In the history, the length of a journal is a counter.

const (
	journalPrefix = "journal:"
	// journalSlots is how many journals are under load at a time.
	journalSlots = 2
	// journalCallers is the number of callers of each journal.
	journalCallers = 3
	// journalLife bounds the history of a journal. Each caller leaves at most one unknown outcome in it.
	journalLife = 10 * time.Second
	// journalPause is the mean pause between the operations of a caller, in units of --think.
	journalPause = 3
	// repeatAgeMax is half of the time for which idempotency keys are kept.
	repeatAgeMax = 5 * time.Minute
	// finalRepeats is how many calls of each journal are repeated after healing.
	finalRepeats = 10
)

// failingCalls lists the methods that change the state and then fail, with their error codes.
var failingCalls = []struct{ method, code string }{
	{"crash", "handler_error"}, {"refuse", "application_error"}, {"conflict", "task_running"},
}

// httpCounts is the HTTP workload's part of the report.
type httpCounts struct {
	check.Counts     // of the calls that append
	Journals     int `json:"journals"`
	Retries      int `json:"retries"`
	Repeats      int `json:"repeats"` // responses that were compared with an earlier response to the same key
	LateCopies   int `json:"late_copies"`
	AsleepReads  int `json:"asleep_reads"` // of package sleepers
	AwakeReads   int `json:"awake_reads"`
	LoginLoads   int `json:"login_loads"`
	GroupedSaves int `json:"grouped_saves"`
	EndedLogins  int `json:"ended_logins"`
	Settled      int `json:"settled"` // ids that went through a task and an alarm
	Events       int `json:"events"`
	Gaps         int `json:"gaps"`
	Apps         int `json:"apps"` // processes that were started
}

// httpLoad is the load on the HTTP API and the apps.
type httpLoad struct {
	*load
	apps    *apps
	callers []*httpClient // one for each client host

	journalsMu sync.Mutex
	journals   []*journal
	counts     httpCounts
}

// journal is one session under load.
type journal struct {
	load    *httpLoad
	id      string
	reader  eventReader
	isQuiet bool

	mu        sync.Mutex
	completed []completedCall
	ops       []check.JournalOp
}

// completedCall is a call with its first final response.
type completedCall struct {
	req   httpRequest
	resp  httpResponse
	begun time.Time
}

// newHTTPLoad starts the apps.
func newHTTPLoad(ctx context.Context, l *load, sdk string) (*httpLoad, error) {
	token, _, err := l.cluster.admin.CreateAPIToken(ctx, admin.APITokenRequest{Name: "callers"})
	if err != nil {
		return nil, err
	}
	h := &httpLoad{load: l}
	for i := range l.cluster.clients {
		h.callers = append(h.callers, newHTTPClient(l.cluster, i, token))
	}
	h.apps, err = startApps(ctx, l.cluster, sdk)
	return h, err
}

// close ends the apps and the callers' connections. It may be called again.
func (h *httpLoad) close() {
	h.apps.killAll()
	for _, c := range h.callers {
		c.http.CloseIdleConnections()
	}
}

func (h *httpLoad) count(update func(*httpCounts)) {
	h.journalsMu.Lock()
	defer h.journalsMu.Unlock()
	update(&h.counts)
}

// run keeps journals under load until ctx ends, and returns when all operations have ended.
func (h *httpLoad) run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { h.runSleepers(ctx) })
	type slots = []func(context.Context, string, *rand.Rand)
	busy, quiet := slices.Repeat(slots{h.runJournal}, journalSlots), slices.Repeat(slots{h.runQuietJournal}, quietSlots)
	for slot, runJournal := range slices.Concat(busy, quiet, slots{h.runLateCopies}) {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(h.seed, uint64(2<<20+slot)))
			for g := 0; ctx.Err() == nil; g++ {
				runJournal(ctx, fmt.Sprintf("%s%d-%d", journalPrefix, slot, g), rng)
			}
		})
	}
	wg.Wait()
}

// liveJournals returns the journals that are under load. It omits the quiet ones, which a call over HTTP would keep active.
func (h *httpLoad) liveJournals() []*journal {
	h.journalsMu.Lock()
	all := slices.Clone(h.journals)
	h.journalsMu.Unlock()
	return slices.DeleteFunc(all, func(j *journal) bool { return j.isQuiet || !h.isLive(j.id) })
}

func forkRand(rng *rand.Rand) *rand.Rand { return rand.New(rand.NewPCG(rng.Uint64(), rng.Uint64())) }

func (h *httpLoad) newJournal(id string, rng *rand.Rand) *journal {
	return &journal{load: h, id: id, reader: eventReader{client: h.callers[rng.IntN(len(h.callers))], session: id}}
}

// addJournal makes an open journal one of the sessions under load, and has it judged in the end.
func (h *httpLoad) addJournal(j *journal) {
	h.journalsMu.Lock()
	h.journals = append(h.journals, j)
	h.journalsMu.Unlock()
	h.setLive(j.id, true)
}

// runJournal opens a journal, and keeps it under load for journalLife.
func (h *httpLoad) runJournal(ctx context.Context, id string, rng *rand.Rand) {
	j := h.newJournal(id, rng)
	open := httpRequest{method: http.MethodPut, path: id, body: fmt.Sprintf(`{"ttl_s":%.0f}`, lifeTTL.Seconds())}
	resp, err := j.send(ctx, open, 0, forkRand(rng))
	if err != nil {
		return
	}
	if resp.status != http.StatusOK && resp.status != http.StatusCreated {
		h.complain("open", id, resp.String())
		pause(ctx, time.Second)
		return
	}
	h.addJournal(j)
	defer h.setLive(id, false)
	ctx, cancel := context.WithTimeout(ctx, journalLife)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	for range journalCallers {
		rng := forkRand(rng)
		wg.Go(func() { j.work(ctx, rng) })
	}
	j.follow(ctx, math.MaxUint64, forkRand(rng))
}

func (j *journal) follow(ctx context.Context, last uint64, rng *rand.Rand) {
	if err := j.reader.follow(ctx, last, rng); err != nil {
		j.load.complain("events", j.id, err.Error())
	}
}

// work makes operations one after another until ctx ends.
func (j *journal) work(ctx context.Context, rng *rand.Rand) {
	for client := j.load.number(); ctx.Err() == nil; {
		switch n := rng.IntN(16); {
		case n < 7:
			j.add(client, "add", "", rng)
		case n < 11:
			j.read(client, rng)
		case n < 13:
			f := failingCalls[rng.IntN(len(failingCalls))]
			j.add(client, f.method, f.code, rng)
		case n < 15:
			j.repeat(rng)
		default:
			j.deferID(client, rng)
		}
		pause(ctx, time.Duration(2*journalPause*rng.Float64()*j.load.pace*float64(j.load.think)))
	}
}

// send sends a request from a random host, and retries it for at most opLimit.
func (j *journal) send(ctx context.Context, req httpRequest, firstNode int, rng *rand.Rand) (httpResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, opLimit)
	defer cancel()
	resp, err := j.load.callers[rng.IntN(len(j.load.callers))].retry(ctx, req, firstNode, rng)
	j.load.count(func(c *httpCounts) { c.Retries += resp.attempts - 1 })
	return resp, err
}

// call calls a method with a new id, sometimes at two nodes at once. It sets the times and the
// outcome in op. wantCode is the method's error code, or empty if it must succeed.
func (j *journal) call(op *history.Op, method, wantCode string, rng *rand.Rand) (id string, resp httpResponse) {
	id = strconv.FormatUint(rng.Uint64(), 36)
	c := completedCall{req: httpRequest{http.MethodPost, j.id + "/calls/" + method, strconv.Quote(id), id}, begun: time.Now()}
	op.Session, op.Call, op.Outcome = j.id, j.load.rec.Now(), history.Unknown
	copies, node := 1, rng.IntN(j.load.cluster.n)
	if rng.IntN(4) == 0 {
		copies = 2
	}
	var mu sync.Mutex // guards c.resp and op
	var wg sync.WaitGroup
	for i := range copies {
		rng := forkRand(rng)
		wg.Go(func() {
			resp, err := j.send(context.Background(), c.req, node+i, rng)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case c.resp.status == 0 && err != nil:
				op.Return, op.Error = j.load.rec.Now(), err.Error()
			case c.resp.status == 0:
				op.Return, op.Error, c.resp = j.load.rec.Now(), "", resp
			case err == nil:
				j.compare(c, resp)
			}
		})
	}
	wg.Wait()
	switch code := c.resp.failure().Code; {
	case c.resp.status == 0:
		return id, c.resp
	case c.resp.status == http.StatusOK && wantCode == "":
		op.Outcome = history.OK
	case code == "app_crashed" || code == wantCode && code != "":
		op.Outcome, op.Error = history.Fail, c.resp.String()
	default:
		j.load.complain("http", j.id, fmt.Sprintf("the call %s of %s got %v", id, method, c.resp))
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.completed = append(j.completed, c)
	return id, c.resp
}

// compare checks that another response to a call equals the first.
func (j *journal) compare(first completedCall, again httpResponse) {
	j.load.count(func(c *httpCounts) { c.Repeats++ })
	if again.String() != first.resp.String() {
		j.load.complain("idempotency", j.id, fmt.Sprintf("the key %s got %v, and then %v", first.req.key, first.resp, again))
	}
}

// add calls a method that appends an id, and then fails with wantCode unless that is empty.
func (j *journal) add(client int, method, wantCode string, rng *rand.Rand) history.Op {
	op := history.Op{Client: client, Key: "length", Kind: history.Incr, Arg: "1"}
	id, resp := j.call(&op, method, wantCode, rng)
	if wantCode != "" { // even without a response
		op.Outcome = history.Fail
	}
	j.record(op, id, resp)
	return op
}

// read queries the length and the digest.
func (j *journal) read(client int, rng *rand.Rand) {
	op := history.Op{Client: client, Session: j.id, Key: "length", Kind: history.Get, Call: j.load.rec.Now(), Outcome: history.Unknown}
	resp, err := j.send(
		context.Background(),
		httpRequest{method: http.MethodGet, path: j.id + "/queries/summary"},
		rng.IntN(j.load.cluster.n),
		rng,
	)
	op.Return = j.load.rec.Now()
	switch {
	case err != nil:
		op.Error = err.Error()
	case resp.status == http.StatusOK:
		op.Outcome = history.OK
	case resp.failure().Code != "app_crashed":
		j.load.complain("http", j.id, "a query got "+resp.String())
	}
	j.record(op, "", resp)
}

// record adds an operation on the list of ids to the history.
func (j *journal) record(op history.Op, id string, resp httpResponse) {
	entry := check.JournalOp{ID: id, Outcome: op.Outcome}
	if op.Outcome == history.OK {
		_ = json.Unmarshal([]byte(resp.body), &entry.Reply) // check.Journal refuses an empty reply
		op.Ret = strconv.Itoa(entry.Reply.Count)
	}
	j.load.rec.Add(op)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.ops = append(j.ops, entry)
}

// deferID starts a task, whose result sets an alarm.
func (j *journal) deferID(client int, rng *rand.Rand) history.Op {
	op := history.Op{Client: client, Key: "settled", Kind: history.Alarm}
	op.Arg, _ = j.call(&op, "defer", "", rng)
	j.load.rec.Add(op)
	return op
}

// repeat sends a random completed call again.
func (j *journal) repeat(rng *rand.Rand) {
	j.mu.Lock()
	completed := j.completed
	j.mu.Unlock()
	if len(completed) == 0 {
		return
	}
	if c := completed[rng.IntN(len(completed))]; time.Since(c.begun) < repeatAgeMax {
		if resp, err := j.send(context.Background(), c.req, rng.IntN(j.load.cluster.n), rng); err == nil {
			j.compare(c, resp)
		}
	}
}

// judge checks all journals in a healed cluster, and ends the apps. by has the operations of each session.
func (h *httpLoad) judge(ctx context.Context, by map[string][]history.Op) httpCounts {
	defer h.close()
	queue := make(chan *journal)
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(h.seed, uint64(3<<20+i)))
			for j := range queue {
				for _, v := range j.judge(ctx, by[j.id], rng) {
					h.complain(v.Check, j.id, v.Detail)
				}
			}
		})
	}
	for _, j := range h.journals {
		queue <- j
	}
	close(queue)
	wg.Wait()
	if h.counts.Acked == 0 {
		h.complain(check.Undecided, "", "no HTTP call was acknowledged")
	}
	h.counts.Journals, h.counts.Apps = len(h.journals), h.apps.started
	return h.counts
}

// journalState is the final state of a journal.
type journalState struct {
	IDs      []string `json:"ids"`
	Settled  []string `json:"settled"`
	lastPush uint64
}

// judge compares the journal's final state with all responses and events.
func (j *journal) judge(ctx context.Context, ops []history.Op, rng *rand.Rand) []check.Violation {
	for range finalRepeats {
		j.repeat(rng)
	}
	var lengths, alarms []history.Op
	for _, op := range ops {
		if op.Kind == history.Alarm {
			alarms = append(alarms, op)
		} else {
			lengths = append(lengths, op)
		}
	}
	state, bad := j.awaitSettled(ctx, alarms, rng)
	if state == nil {
		return bad
	}
	ctx, cancel := context.WithTimeout(ctx, finalLimit)
	defer cancel()
	j.follow(ctx, state.lastPush, rng)
	counts, more := check.Counter(j.id, lengths, int64(len(state.IDs)))
	j.load.count(func(c *httpCounts) {
		c.Add(counts)
		c.Settled += len(state.Settled)
		for _, e := range j.reader.events {
			c.Events++
			if e.Gap {
				c.Gaps++
			}
		}
	})
	bad = append(bad, more...)
	bad = append(bad, check.Journal(j.id, j.ops, state.IDs)...)
	if j.reader.last.Seq < state.lastPush {
		return append(
			bad,
			check.Violation{
				Check:  check.Undecided,
				Detail: fmt.Sprintf("the events have reached push %d of %d", j.reader.last.Seq, state.lastPush),
			},
		)
	}
	return append(bad, check.Events(j.id, j.reader.events, state.IDs)...)
}

// awaitSettled reads the journal until all acknowledged tasks and their alarms have run. The state is
// nil if the journal cannot be read.
func (j *journal) awaitSettled(ctx context.Context, alarms []history.Op, rng *rand.Rand) (state *journalState, bad []check.Violation) {
	failure := check.Undecided
	ledger := alarmLedger{session: j.id, ops: alarms}
	ledger.set = func() history.Op { return j.deferID(j.load.number(), rng) }
	ledger.read = func(ctx context.Context) (map[string][]time.Duration, error) {
		resp, err := j.send(ctx, httpRequest{method: http.MethodGet, path: j.id + "/queries/all"}, 0, rng)
		read := &journalState{lastPush: resp.lastPush}
		if err != nil || resp.status != http.StatusOK || json.Unmarshal([]byte(resp.body), read) != nil {
			failure = classifyResponse(resp, err)
			return nil, fmt.Errorf("the query got %v, %v", resp, err)
		}
		state = read
		ran := map[string][]time.Duration{}
		for _, id := range read.Settled {
			ran[id] = append(ran[id], 0)
		}
		return ran, nil
	}
	_, bad, err := ledger.settle(ctx)
	if err != nil {
		bad = append(bad, check.Violation{Check: failure, Detail: "no final read: " + err.Error()})
	}
	return state, bad
}
