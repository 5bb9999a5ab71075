package worker

import (
	"cmp"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// todoSource is a source of work that only this test has: it runs the method "todo" while a session has the key "todo".
type todoSource struct{}

func (todoSource) hasWork(s *session) bool {
	keys, ok := s.readContents(false)
	if !ok {
		return true // the batch finds the activation stale
	}
	defer keys.close()
	_, has := keys.Get("todo")
	return has
}

func (src todoSource) offer(b *batch) {
	if src.hasWork(b.s) {
		b.add(
			&request{
				work:   src,
				lane:   src,
				policy: &policy{pauseMin: workRetry, pauseMax: workRetryMax},
				origin: handler.FromNode,
				method: "todo",
			},
		)
	}
}

func (todoSource) run(b *batch, r *request) (*wire.Write, error) {
	return b.invokeHandler(r, "todo", "")
}
func (todoSource) finish(*batch, *request, *wire.Result, error) {}

// workWorld has the session "s" at the worker "a". The work of each origin raises the key "n" by one.
type workWorld struct {
	alarmWorld
	secret []byte
	owner  string
	client *client
	stream string // the id of the client's stream
	calls  uint64 // the last seq of the node "b"
}

// workSeq is the seq of the node's call that is the work.
const workSeq = 1000

func newWorkWorld(t *testing.T, hooks handler.Hooks) *workWorld {
	w := &workWorld{secret: fresh(32), owner: "a"}
	count := func(tx *handler.Tx) error {
		_, err := tx.Incr("n", 1)
		return cmp.Or(err, tx.Put("growth", make([]byte, 5000))) // more than an upgrade may add beyond the budgets
	}
	w.world = newWorldWith(t, func(m *testApp) {
		m.hooks, m.onHook = hooks, count
		serveStream(m, count)
		m.OnAlarm(func(tx *handler.Tx, _ string, _ []byte) error { return count(tx) })
		m.Handle("count", func(tx *handler.Tx, _ []byte) ([]byte, error) { return nil, count(tx) })
		m.Handle("todo", func(tx *handler.Tx, _ []byte) ([]byte, error) { tx.Delete("todo"); return nil, count(tx) })
		m.Handle("alarm", func(tx *handler.Tx, _ []byte) ([]byte, error) { return nil, tx.SetAlarm("a", 0, 0, nil) })
		m.Handle("send", func(tx *handler.Tx, _ []byte) ([]byte, error) { return nil, tx.Send("s", "count", nil) })
		m.Handle("fill and send", func(tx *handler.Tx, _ []byte) ([]byte, error) {
			return nil, cmp.Or(tx.Put("full", make([]byte, wire.ValueBytesMax)), tx.Send("nobody", "count", make([]byte, 64<<10)))
		})
	}, "a", "b")
	for _, wk := range w.workers {
		wk.sources = append(wk.sources, todoSource{})
	}
	// A worker with state version 0 opens the session.
	res := w.must(
		&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{Id: "old", Name: "old", Nonce: fresh(16)}}},
	)
	w.must(&wire.Command{Kind: &wire.Command_Open{Open: &wire.OpenSession{
		Session:    "s",
		Nonce:      fresh(16),
		SecretHash: wire.HashSecret(w.secret),
		TtlUs:      microseconds(time.Hour),
		DeadlineUs: microseconds(time.Hour),
		Owner:      &wire.Owner{Worker: "old", Incarnation: res.GetEpoch()},
	}}})
	w.failOver("a")
	return w
}

// failOver fences the session's owner, and assigns the session to a worker.
func (w *workWorld) failOver(to string) {
	row := w.row("s")
	w.must(
		&wire.Command{
			Kind: &wire.Command_FenceWorker{
				FenceWorker: &wire.FenceWorker{Id: row.GetOwner().GetWorker(), Incarnation: row.GetOwner().GetIncarnation()},
			},
		},
	)
	w.must(
		&wire.Command{
			Kind: &wire.Command_Assign{Assign: &wire.Assign{Session: "s", Replaces: row.GetEpoch(), Owner: w.workers[to].selfAsOwner()}},
		},
	)
	w.owner = to
	synctest.Wait()
}

// call sends a new call of the node "b".
func (w *workWorld) call(method, payload string) {
	w.calls++
	w.sendFromNode("b", w.owner, &wire.CallReq{Calls: []*wire.NodeCall{{Seq: w.calls, Method: method, Payload: []byte(payload)}}})
}

func (w *workWorld) sendWorkFromNode() <-chan *wire.CallResp {
	return w.sendFromNode("b", w.owner, &wire.CallReq{Calls: []*wire.NodeCall{{Seq: workSeq, Method: "count", Again: true}}})
}

func (w *workWorld) attach() {
	w.askToAttach()
	w.client.attached()
}

// askToAttach does not wait for the answer, which follows the join hook.
func (w *workWorld) askToAttach() {
	isNew := w.client == nil
	if isNew {
		w.client = w.newClient("s", w.secret)
	}
	w.client.attach(w.owner, isNew)
}

func (w *workWorld) sendWorkFromClient() {
	w.attach()
	w.client.request(1, 0, "count", "")
}

func (w *workWorld) sendWorkOnStream() {
	w.attach()
	if w.stream == "" {
		w.stream = w.client.openStream()
	}
	w.client.say(w.stream, 1, 0, 0)
}

// workOrigins lists each kind of work.
var workOrigins = map[string]struct {
	hooks handler.Hooks
	begin func(*workWorld)
	// retry, if the work has a caller, repeats the request at the present owner, and returns its outcome.
	retry func(*workWorld) wire.Code
	// confirm is what the caller does after a refusal (R2).
	confirm func(*workWorld)
	// givesUp is set if a lack of space ends the work.
	givesUp bool
}{
	"client": {
		begin: (*workWorld).sendWorkFromClient,
		retry: func(w *workWorld) wire.Code {
			w.sendWorkFromClient()
			return w.client.response(1).GetCode()
		},
		confirm: func(w *workWorld) { w.client.send(cancelOf(1, 0)) },
		givesUp: true,
	},
	"node": {
		begin: func(w *workWorld) { w.sendWorkFromNode() },
		retry: func(w *workWorld) wire.Code {
			resp := <-w.sendWorkFromNode()
			return append(resp.GetReplies(), resp.GetRefusal())[0].GetCode()
		},
		givesUp: true,
	},
	"stream": {
		begin: (*workWorld).sendWorkOnStream,
		retry: func(w *workWorld) wire.Code {
			w.sendWorkOnStream()
			return w.client.streamOutput(func(out *wire.StreamOutput) bool { return out.GetTaken() == 1 || out.GetEnd() != nil }).
				GetEnd().
				GetCode()
		},
	},
	"timer":      {begin: func(w *workWorld) { w.call("alarm", "") }},
	"message":    {begin: func(w *workWorld) { w.call("send", "") }},
	"join":       {hooks: handler.Hooks{Join: true}, begin: (*workWorld).askToAttach, givesUp: true},
	"upgrade":    {hooks: handler.Hooks{Upgrade: true, StateVersion: 1}, begin: func(w *workWorld) { w.call(wire.AckMethod, "") }},
	"new source": {begin: func(w *workWorld) { w.call("put", "todo=1") }},
}

const refusalFault = "refusal"

// workFaults lists what may happen to the first Write of the work.
var workFaults = map[string]func(*workWorld, *memlog.Proposal){
	refusalFault: func(w *workWorld, p *memlog.Proposal) {
		w.setBudget(1)
		p.Apply().Answer()
		if p.Results[0].GetCode() != wire.Code_BUDGET_EXCEEDED {
			w.t.Errorf("not refused: %v", p.Results)
		}
		synctest.Wait()
		w.setBudget(wire.DiskBudgetDefault)
	},
	"overload":    func(_ *workWorld, p *memlog.Proposal) { p.Fail(wire.Code_OVERLOADED) },
	"lost result": func(_ *workWorld, p *memlog.Proposal) { p.Apply().Apply().Answer() },
	"stale activation": func(w *workWorld, p *memlog.Proposal) {
		row := w.row("s")
		w.must(&wire.Command{Kind: &wire.Command_Write{Write: &wire.Write{
			Session: "s",
			Epoch:   row.GetEpoch(),
			Owner:   row.GetOwner(),
			Seen:    row.GetChange(),
			Origin:  &wire.Write_Hook{Hook: &wire.HookOrigin{}},
		}}})
		p.Apply().Answer()
	},
	"shutdown":                  (*workWorld).shutDown,
	"shutdown after the commit": func(w *workWorld, p *memlog.Proposal) { w.shutDown(p.Apply()) },
	"move":                      func(w *workWorld, p *memlog.Proposal) { w.moveDuring(func() { p.Fail(wire.Code_OVERLOADED) }) },
	"move after the commit":     func(w *workWorld, p *memlog.Proposal) { w.moveDuring(p.Apply().Answer) },
}

func (w *workWorld) shutDown(p *memlog.Proposal) {
	p.Fail(wire.Code_SHUTTING_DOWN)
	synctest.Wait()
	if w.workers["a"].Sessions() != 0 {
		w.t.Error("the session is still active")
	}
	w.workers["a"].Close()
	w.failOver("b")
}

// moveDuring moves the session. Its freeze waits for the result that answer gives.
func (w *workWorld) moveDuring(answer func()) {
	mv, done := w.begin("s", "a", "b"), make(chan handed, 1)
	go func() {
		resp, err := mv.from.Source().SendSession(w.t.Context(), &wire.SendSessionReq{Migration: mv.m, TargetAddr: "b", Disconnect: true})
		done <- handed{resp, err}
	}()
	synctest.Wait()
	if mv.phase() != wire.Phase_PHASE_BEGUN {
		w.t.Error("the session has moved while a Write was in flight")
	}
	answer()
	mv.moved(done)
	w.owner = "b"
}

func changesN(c *wire.Command) bool {
	return slices.ContainsFunc(c.GetWrite().GetChanges(), func(c *wire.Change) bool { return c.GetKey() == "n" })
}

// Work of every origin takes effect once, whatever happens to its first Write, and although copies of that Write
// arrive later. Work that has ended with a refusal never takes effect.
func TestEveryOriginThroughEveryFault(t *testing.T) {
	for origin, o := range workOrigins {
		for fault, disturb := range workFaults {
			t.Run(origin+"/"+fault, inBubble(func(t *testing.T) {
				w := newWorkWorld(t, o.hooks)
				writes := w.log.Hold(changesN)
				o.begin(w)
				first := writes.Next(t)
				writes.Lift()
				disturb(w, first)
				want := "1"
				if fault == refusalFault {
					if o.givesUp {
						want = "none"
					}
					if o.confirm != nil {
						o.confirm(w)
					}
					synctest.Wait()
					first.Apply()
				}
				w.run(2 * sweepEvery)
				if o.retry != nil {
					if code := o.retry(w); (code == wire.Code_OK) != (want == "1") {
						t.Errorf("the caller gets %v", code)
					}
				} else if w.owner != "a" { // a new owner has no reason to activate some sessions
					w.call(wire.AckMethod, "")
					w.run(sweepEvery)
				}
				before := w.state("s", "n")
				if res := first.Apply().Results[0]; before != want || res.GetBefore() != res.GetAfter() {
					t.Errorf("n is %s, want %s; the last copy gets %v", before, want, res)
				}
			}))
		}
	}
}

// A member's calls follow its join hook, also if the log has had no space for the hook.
func TestCallWaitsForOverloadedJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorkWorld(t, handler.Hooks{Join: true})
		writes := w.log.Hold(changesN)
		w.askToAttach()
		join := writes.Next(t)
		writes.Lift()
		seq := w.client.write("incr", "n")
		synctest.Wait()
		join.Fail(wire.Code_OVERLOADED)
		w.run(workRetry)
		w.client.ok(seq, "2")
	})
}

func TestReturnedMessageOfAFullSessionIsKept(t *testing.T) {
	inBubble(func(t *testing.T) {
		w := newWorkWorld(t, handler.Hooks{})
		w.call("fill and send", "")
		w.run(time.Minute)
		w.log.View(func(st *state.Reader) {
			if n := st.CountDeadLetters(); n != 1 {
				t.Errorf("there are %d dead letters", n)
			}
		})
	})(t)
}
