package worker

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker/handler"
)

// externalWorld has the session "s" at the worker "a", and counts the runs of its methods.
type externalWorld struct {
	*world
	member *client
	runs   atomic.Int64
	seq    uint64
}

func newExternalWorld(t *testing.T) *externalWorld {
	x := &externalWorld{}
	x.world = newWorldWith(t, func(app *testApp) {
		app.Handle("count", func(tx *handler.Tx, input []byte) ([]byte, error) {
			x.runs.Add(1)
			n, _ := tx.Incr("n", 1)
			switch string(input) {
			case "fail":
				return nil, errors.New("failed")
			case "unavailable":
				return nil, wire.Errorf(wire.Code_UNAVAILABLE, "try later")
			}
			return fmt.Append(nil, n), nil
		})
		app.Handle("fence", func(tx *handler.Tx, _ []byte) ([]byte, error) { // its error is not recorded, so that it runs again
			return nil, wire.Errorf(wire.Code_UNAVAILABLE, "%s %x %d", tx.Fence().Identity, tx.Fence().Client, tx.Fence().Seq)
		})
		app.Handle("internal", func(*handler.Tx, []byte) ([]byte, error) { return nil, nil })
		app.methods["internal"] = handler.Method{Kind: handler.MethodWrite, Internal: true}
	}, "a", "b", "c")
	x.member = x.open("a", "s", false)
	return x
}

// keyed returns a back end's call of the method "count".
func (x *externalWorld) keyed(key, input string) *wire.NodeCall {
	x.seq++
	return &wire.NodeCall{
		Seq:     x.seq,
		Method:  "count",
		Payload: []byte(input),
		Key:     key,
		Caller:  &wire.ExternalCaller{Credential: "shop", Backend: true},
	}
}

func (x *externalWorld) send(from string, calls ...*wire.NodeCall) <-chan *wire.CallResp {
	return x.sendFromNode(from, "a", &wire.CallReq{Calls: calls})
}

// want compares a response with outcomes: a payload or a code, with "again" before it if replayed.
func (x *externalWorld) want(done <-chan *wire.CallResp, outcomes ...string) {
	x.t.Helper()
	resp := <-done
	var got []string
	for _, r := range append(resp.GetReplies(), resp.GetRefusal()) {
		text := string(r.GetPayload())
		if r.GetCode() != wire.Code_OK {
			text = r.GetCode().Label()
		}
		if r.GetReplayed() {
			text = "again " + text
		}
		if r != nil {
			got = append(got, text)
		}
	}
	if fmt.Sprintf("%q", got) != fmt.Sprintf("%q", outcomes) {
		x.t.Fatalf("outcomes %q, want %q", got, outcomes)
	}
}

func (x *externalWorld) wantRuns(n int64) {
	x.t.Helper()
	if got := x.runs.Load(); got != n {
		x.t.Fatalf("the handler ran %d times, want %d", got, n)
	}
}

// lagBehindLog freezes the local state machine of the worker "a". If wait is true, it catches up when the
// worker waits for it; otherwise that wait fails. The session's actor must be at rest.
func (w *world) lagBehindLog(wait bool) {
	w.idle("a", "s")
	w.log.SkipLag()
	w.replicas["a"].Pause()
	w.workers["a"].cfg.WaitApplied = func(ctx context.Context, index uint64) error {
		if !wait {
			return context.DeadlineExceeded
		}
		w.replicas["a"].Resume()
		return w.replicas["a"].WaitApplied(ctx, index)
	}
}

// rebuild makes the worker "a" load the session's row again.
func (w *world) rebuild() {
	w.idle("a", "s")
	w.workers["a"].withSession("s", func(s *session) {
		s.stale = true
		s.wakeActor()
	})
	w.idle("a", "s")
}

func TestRepeatedKeyDoesNotRunAgain(t *testing.T) {
	x := newExternalWorld(t)
	x.want(x.send("b", x.keyed("k", ""), x.keyed("k", ""), x.keyed("k", "other"), x.keyed("l", ""), x.keyed("", "")),
		"1", "again 1", "idempotency_key_reused", "2", "3")
	x.want(x.send("c", x.keyed("l", "other"), x.keyed("l", ""), x.keyed("m", "fail"), x.keyed("n", "unavailable")),
		"idempotency_key_reused", "again 2", "handler_error", "unavailable")
	x.wantRuns(5)
	x.want(x.send("b", x.keyed("m", "fail"), x.keyed("n", "")), "again handler_error", "4")
	x.wantRuns(6)
	if wk := x.workers["a"]; wk.Count(KeyReplayed) != 3 || wk.Count(KeyReused) != 2 {
		t.Errorf("counted %d replays and %d reused keys", wk.Count(KeyReplayed), wk.Count(KeyReused))
	}
}

// TestResentRepeatIsStillMarked: a node that sends a call again gets the reply from its deduplication window.
func TestResentRepeatIsStillMarked(t *testing.T) {
	x := newExternalWorld(t)
	first, repeat := x.keyed("k", ""), x.keyed("k", "")
	x.want(x.send("b", first, repeat), "1", "again 1")
	x.want(x.send("b", first, repeat), "1", "again 1")
	x.rebuild()
	x.want(x.send("b", first, repeat), "1", "again 1")
	x.wantRuns(1)
}

func TestSameKeyThroughTwoNodesInOneBatch(t *testing.T) {
	x := newExternalWorld(t)
	x.member.write("block", "")
	<-x.running
	var done []<-chan *wire.CallResp
	for _, from := range []string{"b", "c"} {
		done = append(done, x.send(from, x.keyed("k", "")))
		rig.ShortTimeout.Eventually(t, "the call is queued", func() bool {
			s := x.workers["a"].findSession("s")
			s.mu.Lock()
			defer s.mu.Unlock()
			return len(s.calls) == len(done)
		})
	}
	close(x.block)
	x.want(done[0], "1")
	x.want(done[1], "again 1")
	x.wantRuns(1)
}

func TestRepeatedKeyWhileStateMachineLags(t *testing.T) {
	x := newExternalWorld(t)
	x.lagBehindLog(true)
	x.want(x.send("b", x.keyed("k", "")), "1")
	x.want(x.send("c", x.keyed("k", ""), x.keyed("k", "other")), "again 1", "idempotency_key_reused")
	x.rebuild()
	x.want(x.send("c", x.keyed("k", "")), "again 1")
	x.wantRuns(1)
}

// If the owner cannot find the record, the log decides, also in the middle of a list.
func TestLogDecidesRepeatedKey(t *testing.T) {
	x := newExternalWorld(t)
	x.partial.Store(false) // a partial row would wait for the state machine
	x.lagBehindLog(false)
	x.want(x.send("b", x.keyed("k", "")), "1")
	x.rebuild()
	x.want(x.send("c", x.keyed("l", ""), x.keyed("k", ""), x.keyed("m", "")), "2", "again 1", "3")
	x.want(x.send("c", x.keyed("n", ""), x.keyed("k", "other"), x.keyed("o", "")), "4", "idempotency_key_reused")
	if n := x.state("s", "n"); n != "4" {
		t.Errorf("the counter is %s, want 4", n)
	}
}

func TestExternalCallersAccess(t *testing.T) {
	x := newExternalWorld(t)
	first := x.row("s").GetFirstEpoch()
	as := func(method string, change func(*wire.Grant)) *wire.NodeCall {
		c, g := x.keyed(
			"k"+fmt.Sprint(x.seq),
			"",
		), &wire.Grant{
			Identity:   "ada",
			Requested:  wire.Permission_PERMISSION_CLOSE,
			FirstEpoch: first,
		}
		change(g)
		c.Method, c.Caller = method, &wire.ExternalCaller{Credential: g.GetIdentity(), Grant: g}
		return c
	}
	unchanged := func(*wire.Grant) {}
	listens := func(g *wire.Grant) { g.Requested = wire.Permission_PERMISSION_LISTEN }
	x.want(x.send(
		"b",
		as(
			"count",
			listens,
		),
		as("internal", unchanged),
		as("internal", func(g *wire.Grant) { g.Allowed = wire.Permission_PERMISSION_INTERNAL }),
		as("count", func(g *wire.Grant) { g.FirstEpoch-- }),
		as("count", func(g *wire.Grant) { g.ExpiresUs = 1 }),
		as("push", unchanged),
	), "permission_denied", "permission_denied", "", "bad_secret", "token_expired", "")

	backend, internal, revoked := x.keyed("", ""), x.keyed("", ""), x.keyed("", "")
	backend.Method, internal.Method, revoked.Caller.TokenHash = "internal", "internal", fresh(32)
	internal.Caller.Permission = wire.Permission_PERMISSION_INTERNAL
	x.want(x.send("b", backend, internal, revoked), "permission_denied", "", "revoked")

	query := func() <-chan *wire.CallResp {
		return x.sendFromNode("b", "a", &wire.CallReq{Query: as("get", listens)})
	}
	if resp := <-query(); resp.LastPush().Seq != 1 || string(resp.GetReplies()[0].GetPayload()) != "none" {
		t.Errorf("the query got %v", resp)
	}

	var fences []string
	call := as("fence", unchanged)
	for _, from := range []string{"b", "c"} {
		call.Seq++
		fences = append(fences, (<-x.send(from, call)).GetReplies()[0].GetMessage())
	}
	x.seq = call.Seq
	if fences[0] != fences[1] || fences[0][:4] != "ada " {
		t.Errorf("identity, client and seq through two nodes: %q", fences)
	}

	x.must(&wire.Command{Kind: &wire.Command_Revoke{Revoke: &wire.Revoke{Identity: "ada", IssuedUs: 1}}})
	x.want(x.send("b", as("count", unchanged)), "revoked")
	x.want(query(), "revoked")
	x.must(
		&wire.Command{
			Kind: &wire.Command_ReplaceSecret{ReplaceSecret: &wire.ReplaceSecret{Session: "s", FirstEpoch: first, SecretHash: fresh(32)}},
		},
	)
	x.want(x.send("b", as("count", func(g *wire.Grant) { g.Identity = "bob" })), "bad_secret")
	x.wantRuns(0)
}
