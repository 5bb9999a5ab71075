package move

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker/internal/live"
)

// The tests run a real Source and Target on a real store, in virtual time. In place of two workers they have actors
// that only record what is asked of them.

const clusterID = "cluster-of-tests"

// step is a point in a move at which a test can interfere.
type step string

const (
	beforePrepare  step = "before the target prepares"
	beforeInvite   step = "before the invitation"
	beforeSend     step = "when the client is warm"
	atSuspend      step = "while the room is suspended"
	atFreeze       step = "at the freeze"
	atFreezeHook   step = "in the Freeze hook"
	beforeTransfer step = "before the snapshot arrives"
	beforePivot    step = "before the pivot is committed"
	afterPivot     step = "after the pivot"
)

// world is a log with one migration from a source to a target. The test is the director.
type world struct {
	t        *testing.T
	ctx      context.Context
	stop     context.CancelFunc // stops both nodes
	log      *memlog.Log
	source   *Source
	target   *Target
	sessions map[string]*session
	m        *wire.Migration
	planned  []*wire.PlannedMove // nil unless the migration is a batch
	token    migrate.Token

	hooks map[step]func() // each runs once
	// loseRequest and loseResponse break the source's calls to the target.
	loseRequest, loseResponse bool
}

// session is a session with one client, as the actors of both nodes see it.
type session struct {
	w      *world
	id     string
	client *client

	// What the test can set before the move.
	status   Status
	settled  chan struct{}
	live     []byte
	hookErr  error
	isStale  bool
	refusals int // how often Resume reports false

	mu     sync.Mutex
	events []string
}

// inWorld runs a test on a migration that has begun. Several sessions make a batch.
func inWorld(t *testing.T, ids []string, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, log: memlog.New(memlog.Config{}), sessions: map[string]*session{}, hooks: map[step]func(){}}
		w.ctx, w.stop = context.WithCancel(t.Context())
		defer w.log.Close()
		defer w.stop()
		w.commit(&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte(clusterID)}}})
		from, to := w.register("source"), w.register("target")
		w.source = NewSource(w.ctx, w.config(from))
		w.target = NewTarget(w.ctx, w.config(to))
		w.log.Subscribe(func(events []state.Event) {
			for _, e := range events {
				if e.Kind == state.EventMigration {
					w.target.CheckMigration(e.Migration)
				}
			}
		})
		for _, id := range ids {
			w.open(id, from)
		}
		w.begin(ids, from, to)
		test(w)
	})
}

func (w *world) commit(cmd *wire.Command) *wire.Result {
	res := w.log.Commit(cmd)[0]
	if res.GetCode() != wire.Code_OK {
		w.t.Errorf("%v is refused: %v", cmd, res.GetCode())
	}
	return res
}

func (w *world) register(name string) *wire.Owner {
	res := w.commit(&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{
		Id: name, Name: name, Nonce: []byte(name), Endpoint: &wire.Endpoint{Host: name, UserPort: 1, MgmtPort: 2},
	}}})
	return &wire.Owner{Worker: name, Incarnation: res.GetEpoch()}
}

func (w *world) open(id string, owner *wire.Owner) {
	res := w.commit(&wire.Command{Kind: &wire.Command_Open{Open: &wire.OpenSession{
		Session:    id,
		Nonce:      []byte(id),
		SecretHash: make([]byte, 32),
		TtlUs:      uint64(time.Hour.Microseconds()),
		Owner:      owner,
		DeadlineUs: 1e6,
	}}})
	s := &session{w: w, id: id, settled: make(chan struct{}), live: []byte("live " + id)}
	s.client = &client{session: s, instance: fmt.Sprintf("%16s", id), frames: make(chan *wire.ClientFrame, 1), ended: make(chan struct{})}
	s.status = Status{InMemory: true, Epoch: res.GetEpoch(), Serving: true, KnownClients: 1, Connected: []string{s.client.instance}}
	close(s.settled)
	w.sessions[id] = s
}

func (w *world) begin(ids []string, from, to *wire.Owner) {
	_, _ = rand.Read(w.token[:])
	begin := &wire.BeginMigration{Nonce: []byte("nonce"), Source: from, Target: to, DeadlineUs: uint64(time.Minute.Microseconds())}
	if len(ids) == 1 {
		begin.Session = ids[0]
		begin.SourceEpoch = w.sessions[ids[0]].status.Epoch
		begin.TokenHash = migrate.HashToken(w.token, []byte(clusterID), begin.Session, begin.SourceEpoch, from, to)
	} else {
		begin.Sessions = uint32(len(ids))
		for _, id := range ids {
			w.planned = append(w.planned, &wire.PlannedMove{Session: id, Epoch: w.sessions[id].status.Epoch})
		}
	}
	w.m = w.commit(&wire.Command{Kind: &wire.Command_Begin{Begin: begin}}).GetMigration()
	w.log.Flush()
}

func (w *world) config(self *wire.Owner) Config {
	return Config{
		Actors:         actors{w},
		Live:           liveStates{w},
		SuspendRoom:    w.suspendRoom,
		Self:           func() *wire.Owner { return self },
		ClusterID:      func() []byte { return []byte(clusterID) },
		Available:      func() bool { return true },
		View:           w.log.View,
		Changed:        w.log.NextEntry,
		Propose:        w.propose,
		ProposeAndWait: w.log.ProposeWait,
		Transfer:       w.transfer,
		Seals:          seals{},
		Clock:          env.OSClock{},
		Rand:           rand.Reader,
		Logger:         slog.New(slog.DiscardHandler),
		Spawn:          func(f func()) { go f() },
	}
}

// at makes the first goroutine that reaches a step run the function. The others wait for it.
func (w *world) at(s step, hook func()) { w.hooks[s] = sync.OnceFunc(hook) }

func (w *world) reach(s step) {
	if hook := w.hooks[s]; hook != nil {
		hook()
	}
}

// abort proposes an abort, as a director does, and lets the target learn the outcome.
func (w *world) abort() {
	w.log.Commit(&wire.Command{Kind: &wire.Command_Abort{Abort: &wire.AbortMigration{Migration: w.m.GetId(), Reason: "the test"}}})
	w.log.Flush()
}

func (w *world) propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	w.reach(beforePivot)
	w.log.Propose(cmds, done)
}

func (w *world) transfer(ctx context.Context, _ string, req *wire.TransferReq) (*wire.TransferResp, error) {
	broken := wire.Errorf(wire.Code_UNAVAILABLE, "the call is broken")
	w.reach(beforeTransfer)
	if w.loseRequest {
		return nil, broken
	}
	resp, err := w.target.Transfer(ctx, req)
	w.reach(afterPivot)
	if w.loseResponse {
		return nil, broken
	}
	return resp, err
}

func (w *world) suspendRoom(_ context.Context, id string) (resume func(), err error) {
	s := w.sessions[id]
	s.record("suspend")
	w.reach(atSuspend)
	return func() { s.record("continue") }, nil
}

// run takes all steps of the move, also after one has failed, and returns the source's error when all is quiet.
func (w *world) run() error {
	w.reach(beforePrepare)
	_ = w.target.Prepare(&wire.PrepareReq{Migration: w.m, Batch: w.planned, Token: w.token[:]})
	w.reach(beforeInvite)
	invited, err := w.source.Invite(&wire.InviteReq{Migration: w.m, Batch: w.planned, Token: w.token[:]})
	rig.Must(w.t, err)
	synctest.Wait()
	w.reach(beforeSend)
	_, err = w.source.SendSession(w.t.Context(), &wire.SendSessionReq{Migration: w.m, Batch: w.planned, Warm: invited.GetClients()})
	synctest.Wait()
	return err
}

// checkEnd checks the migration's phase in the log, and that the target holds nothing any more.
func (w *world) checkEnd(want wire.Phase) {
	w.t.Helper()
	if m := w.target.localMigration(w.m.GetId(), ""); m.GetPhase() != want {
		w.t.Errorf("the migration is %v, want %v", m, want)
	}
	if pending := w.target.Pending(); pending != (Pending{}) {
		w.t.Errorf("the target still holds %+v", pending)
	}
}

func (s *session) record(event string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events = append(s.events, event)
}

// check compares what has happened to the session, in order.
func (s *session) check(want ...string) {
	s.w.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.events, want) {
		s.w.t.Errorf("session %s: %q, want %q", s.id, s.events, want)
	}
}

// checkMoved checks the events of a session that has moved with its live state and its client's early request.
func (s *session) checkMoved() {
	s.w.t.Helper()
	s.check("suspend", "freeze", "take live state", fmt.Sprintf("activate with %q and 1 frame", s.live), "hand over", "continue")
}

// checkResumed checks the events of a session that had given up its live state, and is served at the source again.
func (s *session) checkResumed() {
	s.w.t.Helper()
	s.check("suspend", "freeze", "take live state", "return live state", "resume", "continue")
}

// actors implements Actors.
type actors struct{ w *world }

func (a actors) Status(id string) Status             { return a.w.sessions[id].status }
func (actors) Connections(string) []*wire.Connection { return nil }
func (a actors) Reserve(id string) Reserved          { return a.w.sessions[id] }

func (a actors) Invite(id string, invitation *wire.Pivot) ([][]byte, error) {
	c := a.w.sessions[id].client
	go c.follow(invitation)
	return [][]byte{[]byte(c.instance)}, nil
}

func (a actors) Freeze(m *wire.Migration, warm [][]byte, check func(Status) error) (Frozen, [][]byte, error) {
	s := a.w.sessions[m.GetSession()]
	a.w.reach(atFreeze)
	if err := check(s.status); err != nil {
		return nil, nil, err
	}
	s.record("freeze")
	return s, warm, nil
}

func (a actors) CommitPivot(id string, command func() *wire.Command, h Handover) {
	if cmd := command(); cmd != nil {
		a.w.propose([]*wire.Command{cmd}, func(res []*wire.Result, _ error) { go a.w.sessions[id].Activate(res[0], h) })
	}
}

// A session implements Frozen and Reserved.

func (s *session) Quiescent() <-chan struct{}    { return s.settled }
func (s *session) InterruptHandler()             { s.record("interrupt") }
func (s *session) RunningMethod() (string, bool) { return "slow", true }
func (s *session) Cursors() []*wire.Cursor       { return nil }
func (s *session) HandOver()                     { s.record("hand over") }
func (s *session) Abandon()                      { s.record("abandon") }
func (s *session) Release()                      { s.record("release") }

func (s *session) LastChange() (position uint64, known bool) {
	if s.isStale {
		return 0, false
	}
	s.w.log.View(func(st *state.Reader) { position = st.Header(s.id).Change })
	return position, true
}

func (s *session) Resume(*wire.Result) bool {
	if s.refusals > 0 {
		s.refusals--
		s.record("refuse the claim")
		return false
	}
	s.record("resume")
	return true
}

func (s *session) Activate(result *wire.Result, h Handover) {
	state := h.LiveState(result)
	accepted := result.GetCode() == wire.Code_OK
	if accepted {
		if clients, ok := h.TakeClients(); ok && state.Present {
			s.record(fmt.Sprintf("activate with %q and %d frame", state.Data, len(clients[0].Frames)))
		}
	}
	h.Finish(result, nil, accepted)
}

// liveStates implements LiveStates.
type liveStates struct{ w *world }

func (liveStates) MustMove(string, uint64) bool { return true }

func (l liveStates) Freeze(m *wire.Migration) (live.State, error) {
	s := l.w.sessions[m.GetSession()]
	l.w.reach(atFreezeHook)
	if s.hookErr != nil {
		return live.State{}, s.hookErr
	}
	s.record("take live state")
	return live.State{Data: s.live, Present: true}, nil
}

func (l liveStates) Unfreeze(m *wire.Migration, state live.State) {
	if s := l.w.sessions[m.GetSession()]; state.Present && slices.Equal(state.Data, s.live) {
		s.record("return live state")
	}
}

// client implements Client. It follows an invitation, and sends one request to the target.
type client struct {
	session  *session
	instance string
	frames   chan *wire.ClientFrame
	ended    chan struct{} // closed when the target has refused the client, or has ended its stream
}

func (c *client) follow(invitation *wire.Pivot) {
	req := &wire.AttachReq{Session: c.session.id, Migration: invitation.GetMigration(), Token: invitation.GetToken()}
	entrance, err := c.session.w.target.CheckToken(req)
	if err != nil {
		close(c.ended)
		return
	}
	c.frames <- &wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: &wire.Request{Seq: 1}}}
	entrance.Serve(c)
}

func (c *client) Recv() (*wire.ClientFrame, error) {
	select {
	case f := <-c.frames:
		return f, nil
	case <-c.ended:
	case <-c.session.w.ctx.Done():
	}
	return nil, io.EOF
}

func (c *client) Instance() string               { return c.instance }
func (c *client) User() string                   { return "" }
func (c *client) Send(*wire.ServerFrame) error   { return nil }
func (c *client) Bye(wire.Code, string)          { close(c.ended) }
func (c *client) Deliver(*wire.ClientFrame) bool { return true }
func (c *client) Detach()                        {}

func (c *client) wasSentBack() bool {
	select {
	case <-c.ended:
		return true
	default:
		return false
	}
}

// seals implements Seals with one key.
type seals struct{}

func (seals) Newest() migrate.SealKey {
	return migrate.SealKey{Key: make([]byte, migrate.SealKeyBytes)}
}
func (s seals) SealKeyOf(uint64) (migrate.SealKey, bool) { return s.Newest(), true }
