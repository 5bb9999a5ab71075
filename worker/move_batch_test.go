package worker

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/internal/move"
)

// batchMove is a batch from a to b that the test directs.
type batchMove struct {
	*testMove
	planned []*wire.PlannedMove
	source  map[string]*client // each session's client, as seen from its stream to the source
	target  map[string]*client // and from its warm stream
	tokens  map[string][]byte
	invited [][]byte
}

// beginBatch opens sessions at a, and takes the steps of a batch until their clients are invited.
func (w *world) beginBatch(sessions ...string) *batchMove {
	w.t.Helper()
	b := &batchMove{
		testMove: &testMove{w: w, t: w.t, from: w.workers["a"], to: w.workers["b"]},
		source:   map[string]*client{}, target: map[string]*client{}, tokens: map[string][]byte{},
	}
	for _, id := range sessions {
		b.source[id] = w.open("a", id, false)
		w.idle("a", id)
		b.planned = append(b.planned, &wire.PlannedMove{Session: id, Epoch: w.row(id).GetEpoch()})
	}
	token := fresh(migrate.TokenBytes)
	b.m = w.must(&wire.Command{Kind: &wire.Command_Begin{Begin: &wire.BeginMigration{
		Nonce: fresh(16), Sessions: uint32(len(sessions)), Source: b.from.selfAsOwner(), Target: b.to.selfAsOwner(),
		DeadlineUs: w.log.timeUS.Load() + uint64(time.Hour/time.Microsecond),
	}}}).GetMigration()
	if err := b.to.Target().Prepare(&wire.PrepareReq{Migration: b.m, Batch: b.planned, Token: token}); err != nil {
		w.t.Fatal(err)
	}
	resp, err := b.from.Source().
		Invite(&wire.InviteReq{Migration: b.m, Batch: b.planned, Token: token, Endpoint: &wire.Endpoint{Host: "x"}})
	if err != nil {
		w.t.Fatal(err)
	}
	b.invited = resp.GetClients()
	for id, c := range b.source {
		b.tokens[id] = c.until("Pivot", func(f *wire.ServerFrame) bool { return f.GetPivot() != nil }).GetPivot().GetToken()
	}
	return b
}

// attachWith opens the warm stream of a session's client.
func (b *batchMove) attachWith(id string, token []byte) *client {
	warm := *b.source[id]
	warm.serve("b", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Session: id, Instance: warm.instance, Token: token, Migration: b.m.GetId(),
	}}})
	return &warm
}

func (b *batchMove) warmUp(sessions ...string) {
	for _, id := range sessions {
		b.target[id] = b.attachWith(id, b.tokens[id])
		b.target[id].until("Warm", func(f *wire.ServerFrame) bool { return f.GetWarm() != nil })
	}
}

// send runs steps 5 to 7 with the clients that are warm by now.
func (b *batchMove) send() chan handed {
	over, cancel := context.WithCancel(context.Background())
	cancel()
	warm, err := b.to.Target().AwaitWarm(over, &wire.WarmReq{Migration: b.m.GetId(), Clients: b.invited})
	if err != nil {
		b.t.Fatal(err)
	}
	ch := make(chan handed, 1)
	go func() {
		req := &wire.SendSessionReq{Migration: b.m, TargetAddr: "b", Warm: warm.GetClients(), Batch: b.planned}
		resp, err := b.from.Source().SendSession(context.Background(), req)
		ch <- handed{resp, err}
	}()
	return ch
}

// expectMoved checks that the target serves the sessions, and the source does not.
func (b *batchMove) expectMoved(sessions ...string) {
	b.t.Helper()
	for _, id := range sessions {
		c := b.target[id]
		c.pivoted(b.source[id].at.GetEpoch())
		c.ok(c.write("put", "k=v"), "k")
		b.source[id].bye(wire.Code_MOVED)
	}
}

// expectStayed checks that the source serves the sessions on their first streams.
func (b *batchMove) expectStayed(sessions ...string) {
	b.t.Helper()
	for _, id := range sessions {
		c := b.source[id]
		c.ok(c.write("put", "k=v"), "k")
		if owner := b.w.row(id).GetOwner().GetWorker(); owner != "a" {
			b.t.Errorf("%s is at %s", id, owner)
		}
	}
}

func TestBatchCarriesLiveStateAndParkedRequests(t *testing.T) {
	w := newWorld(t, "a", "b")
	app := withLive(w)
	w.mux.Handle("live", func(tx *handler.Tx, _ []byte) ([]byte, error) {
		app.mu.Lock()
		defer app.mu.Unlock()
		return []byte(app.live[tx.Fence().Session]), nil
	})
	b := w.beginBatch("s", "t")
	b.warmUp("s", "t")
	app.set("s", "of s")
	app.set("t", "of t")
	pivots := w.log.Hold(isPivot)
	ch := b.send()
	pivot := pivots.Next(t)
	for id, c := range b.target {
		app.set(id, "nothing")
		c.write("live", "")
		c.taken()
	}
	pivot.Apply().Answer()
	b.moved(ch)
	for id, c := range b.target {
		if at := c.attached(); at.GetGap() || !at.GetPivoted() {
			t.Errorf("%v", at)
		}
		c.ok(1, "of "+id)
	}
	w.forgotten("a")
}

// H11: a session that would hold up the others, or lose a client, stays and is served.
func TestBatchLeavesSessionsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		slowHook := make(chan struct{})
		w.mux.OnFreeze(func(session string, _ handler.Fence) ([]byte, error) {
			switch session {
			case "large":
				return make([]byte, migrate.BatchedLiveBytesMax+1), nil
			case "slow-hook":
				<-slowHook
			}
			return nil, nil
		})
		b := w.beginBatch("s", "cold", "running", "committing", "large", "slow-hook", "t")
		b.warmUp("s", "running", "committing", "large", "slow-hook", "t")
		b.source["running"].write("block", "x")
		<-w.running
		writes := w.log.Hold(func(c *wire.Command) bool { return c.GetWrite().GetSession() == "committing" })
		b.source["committing"].write("put", "first=v")
		write := writes.Next(t)
		writes.Lift()

		began := w.clock.Now()
		ch := b.send()
		w.clock.waitFor(t, time.Millisecond, func() bool { return len(ch) > 0 })
		if waited := w.clock.Now() - began; waited > 2*move.BatchFreezeGrace {
			t.Errorf("the batch has waited for %v", waited)
		}
		b.moved(ch)
		b.expectMoved("s", "t")
		close(w.block)
		close(slowHook)
		write.Apply().Answer()
		for _, id := range []string{"committing", "large", "slow-hook"} {
			b.source[id].unfrozen()
		}
		b.expectStayed("cold", "running", "committing", "large", "slow-hook")
		b.target["large"].bye(wire.Code_MIGRATION_ENDED)
	})
}

// H3: the source serves the sessions of a snapshot again only when no pivot can move them.
func TestBatchIsAbortedBeforeItsSessionsResume(t *testing.T) {
	w := newWorld(t, "a", "b")
	var late func(context.Context) (*wire.TransferResp, error)
	w.transfer = func(next func(context.Context) (*wire.TransferResp, error), _ *wire.TransferReq) (*wire.TransferResp, error) {
		late = next
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the connection broke")
	}
	b := w.beginBatch("s", "t")
	b.warmUp("s", "t")
	b.failed(b.send(), wire.Code_UNAVAILABLE)
	if resp, err := late(t.Context()); resp.GetMigration().GetPhase() == wire.Phase_PHASE_PIVOTED {
		t.Fatalf("a late snapshot has moved the sessions: %v, %v", resp, err)
	}
	b.source["s"].unfrozen()
	b.source["t"].unfrozen()
	b.expectStayed("s", "t")
	w.forgotten("b")
}

// H3: if the response is lost, the log tells the source which sessions have moved.
func TestBatchWhoseResponseIsLost(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.transfer = func(next func(context.Context) (*wire.TransferResp, error), _ *wire.TransferReq) (*wire.TransferResp, error) {
		_, _ = next(t.Context())
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the connection broke")
	}
	b := w.beginBatch("s", "moving")
	b.warmUp("s", "moving")
	w.begin("moving", "a", "b")
	b.moved(b.send())
	b.expectMoved("s")
	b.source["moving"].unfrozen()
	b.expectStayed("moving")
}

// H10: the target activates the sessions from a repeated pivot, and the source keeps a session that the pivot has refused.
func TestBatchWhosePivotIsRepeated(t *testing.T) {
	w := newWorld(t, "a", "b")
	b := w.beginBatch("s", "moving", "t")
	b.warmUp("s", "moving", "t")
	w.begin("moving", "a", "b")
	pivots := w.log.Hold(isPivot)
	ch := b.send()
	pivot := pivots.Next(t)
	w.log.Commit(pivot.Commands...)
	pivot.Apply().Answer()
	b.moved(ch)
	b.expectMoved("s", "t")
	b.source["moving"].unfrozen()
	b.expectStayed("moving")
}

// H12
func TestTokenOfABatchIsValidForOneSession(t *testing.T) {
	w := newWorld(t, "a", "b")
	b := w.beginBatch("s", "t")
	b.attachWith("t", b.tokens["s"]).bye(wire.Code_TOKEN_UNKNOWN)
	b.warmUp("t")
	b.abort()
	b.target["t"].bye(wire.Code_MIGRATION_ENDED)
	w.forgotten("b") // until then, the token is refused as revoked
	b.attachWith("s", b.tokens["s"]).bye(wire.Code_TOKEN_UNKNOWN)
	w.forgotten("b")
}

func TestSourceSelectsSessionsForBatches(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.open("a", "attached", false)
	w.leave("idle")
	w.listen(w.leave("listened")).attached()
	w.open("a", "running", false).write("block", "")
	<-w.running
	defer close(w.block)
	check := &wire.MoveIdle{Source: w.workers["a"].selfAsOwner()}
	for id := range strings.FieldsSeq("attached idle listened running") {
		check.Moves = append(check.Moves, &wire.PlannedMove{Session: id, Epoch: w.row(id).GetEpoch()})
	}
	resp, err := w.workers["a"].Source().MoveIdle(t.Context(), &wire.MoveIdleReq{Batch: check, CheckOnly: true})
	if err != nil || !slices.Equal(resp.GetBatchable(), []string{"attached", "listened"}) {
		t.Errorf("%v, %v", resp, err)
	}
}
