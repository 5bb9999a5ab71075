package director

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

var testCluster = []byte("0123456789abcdef")

// world is a cluster without a network: a log in memory holds the state, and fake
// workers handle the director's calls as the test directs. It runs in a synctest
// bubble.
type world struct {
	t      *testing.T
	start  time.Time
	wg     sync.WaitGroup
	log    *memlog.Log
	epochs map[string]uint64 // guarded by the log's lock

	mu      sync.Mutex
	batches [][]*wire.Command // as proposed
	nudge   []func()
	refuse  func(*wire.Command) error // commands that cannot be proposed

	gossipMu sync.Mutex
	gossip   map[string]bool // alive; none: unknown to gossip
	// silent maps each worker that has stopped renewing to the time it stopped.
	silent    map[string]time.Duration
	withdrawn map[uint64]bool
	refuses   map[string]bool   // no process listens at its port
	ended     map[string]uint64 // incarnations whose processes have ended, by worker
	mayFence  bool
	lease     time.Duration // of the promises

	// on, by call, runs before (…) and after (…+) the worker does its part.
	on map[string]func(ctx context.Context) error
	// say gives the workers' verdicts on offers; nil accepts all.
	say func(worker string, o *wire.MoveOffer) Confirmation
	// order gives a draining worker's session order; nil means that no sessions share a
	// connection.
	order func(worker string, after uint64) (sessions []string, last uint64)
	// idle reports whether a session is idle at its owner; nil means that none is.
	idle func(session string) bool
	// batchable reports whether a session can move in a batch; nil means that none can.
	batchable func(session string) bool
	// leavesBatch reports whether a session leaves its batch before the pivot; nil means that none does.
	leavesBatch func(session string) bool
	// pause gives the length of a transfer's pause; nil means 2.1 ms.
	pause func(underway int) time.Duration
	// handing counts the sessions of the running transfers.
	handing int
}

const logLatency = 2 * time.Millisecond

func newWorld(t *testing.T, workers ...string) *world {
	w := &world{
		t: t, start: time.Now(), lease: lease.TDefault, epochs: map[string]uint64{},
		gossip: map[string]bool{}, silent: map[string]time.Duration{}, withdrawn: map[uint64]bool{},
		refuses: map[string]bool{}, ended: map[string]uint64{}, mayFence: true, on: map[string]func(context.Context) error{},
	}
	w.log = memlog.New(memlog.Config{Stamp: func() (uint64, int64) { return w.nowUS(), w.Wall().UnixMicro() }, OnCommit: w.checkEpochs})
	w.log.Subscribe(w.nudgeDirectors)
	w.log.Inject(memlog.Any, w.refuseCommands)
	w.log.Inject(memlog.Any, memlog.Delay(logLatency))
	t.Cleanup(func() { // runs after the directors' terms, still in the bubble
		w.wg.Wait()
		w.log.Close()
	})
	w.must(&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: testCluster, DiskBudget: 1 << 40}}})
	for _, id := range workers {
		w.register(id)
		w.hear(id, true)
	}
	return w
}

// hear sets gossip's view of a worker. A dead worker also stops renewing.
func (w *world) hear(id string, alive bool) {
	w.gossipMu.Lock()
	w.gossip[id] = alive
	w.gossipMu.Unlock()
	w.renews(id, alive)
}

// renews starts or stops a worker's lease renewals.
func (w *world) renews(id string, does bool) {
	w.gossipMu.Lock()
	defer w.gossipMu.Unlock()
	_, silent := w.silent[id]
	if does {
		delete(w.silent, id)
	} else if !silent {
		w.silent[id] = w.Now()
	}
}

// portRefuses makes a worker's management port refuse connections.
func (w *world) portRefuses(id string) {
	w.gossipMu.Lock()
	defer w.gossipMu.Unlock()
	w.refuses[id] = true
}

// ends proves that the process of a worker's incarnation has ended.
func (w *world) ends(id string, incarnation uint64) {
	w.gossipMu.Lock()
	defer w.gossipMu.Unlock()
	w.ended[id] = incarnation
}

// votersChange keeps fences from being appended.
func (w *world) votersChange() {
	w.gossipMu.Lock()
	defer w.gossipMu.Unlock()
	w.mayFence = false
}

// withdraw makes a server agree to the fence of a worker.
func (w *world) withdraw(id string) {
	incarnation := w.worker(id).GetIncarnation()
	w.gossipMu.Lock()
	defer w.gossipMu.Unlock()
	w.withdrawn[incarnation] = true
}

func (w *world) withdrawals() int {
	w.gossipMu.Lock()
	defer w.gossipMu.Unlock()
	return len(w.withdrawn)
}

// promises models three servers with identical promises.
type promises struct{ w *world }

func (p promises) Electorate() lease.Electorate {
	p.w.gossipMu.Lock()
	defer p.w.gossipMu.Unlock()
	return lease.Electorate{Voters: []string{"v1", "v2", "v3"}, MayFence: p.w.mayFence}
}

func (p promises) Ended(worker string, incarnation uint64) bool {
	p.w.gossipMu.Lock()
	defer p.w.gossipMu.Unlock()
	return p.w.ended[worker] == incarnation
}

func (p promises) Own(incarnation uint64) lease.Promise {
	got, _ := p.Ask(context.Background(), lease.Request{Incarnation: incarnation})
	return got
}

func (p promises) Ask(_ context.Context, a lease.Request) (lease.Promise, error) {
	id := ""
	p.w.view(func(s *state.Reader) {
		for _, r := range s.Workers() {
			if r.GetIncarnation() == a.Incarnation {
				id = r.GetId()
			}
		}
	})
	p.w.gossipMu.Lock()
	defer p.w.gossipMu.Unlock()
	got := lease.Promise{Left: p.w.lease, Withdrawn: p.w.withdrawn[a.Incarnation]}
	if since, silent := p.w.silent[id]; silent {
		got.Left = max(since+p.w.lease-p.w.Now(), 0)
	}
	if a.Withdraw && got.Left == 0 {
		got.Withdrawn, p.w.withdrawn[a.Incarnation] = true, true
	}
	return got, nil
}

func (p promises) CheckPort(_ context.Context, row *wire.WorkerRow) PortFinding {
	p.w.gossipMu.Lock()
	defer p.w.gossipMu.Unlock()
	if p.w.refuses[row.GetId()] {
		return PortRefuses
	}
	return PortInconclusive
}

func (w *world) alive(id string) (alive, known bool) {
	w.gossipMu.Lock()
	defer w.gossipMu.Unlock()
	alive, known = w.gossip[id]
	return alive, known
}

func (w *world) register(id string) {
	w.t.Helper()
	w.must(&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{
		Id: id, Name: "name-" + id, Nonce: fmt.Append(nil, id, w.log.Index()), Predecessor: w.worker(id).GetIncarnation(),
		Endpoint: &wire.Endpoint{Host: id, UserPort: 1, MgmtPort: 2},
		Place:    &wire.Place{Boot: "boot", Inode: 7, Local: true},
	}}})
}

func (w *world) worker(id string) (row *wire.WorkerRow) {
	w.view(func(s *state.Reader) { row = s.Worker(id) })
	return row
}

func (w *world) owner(id string) *wire.Owner {
	return &wire.Owner{Worker: id, Incarnation: w.worker(id).GetIncarnation()}
}

// clock is the clock of the synctest bubble.
func (w *world) Now() time.Duration { return time.Since(w.start) }

func (w *world) Wall() time.Time { return time.Now() }

func (w *world) AfterFunc(d time.Duration, f func()) env.Timer {
	return time.AfterFunc(d, f)
}

func (w *world) nowUS() uint64 { return uint64(w.Now() / time.Microsecond) }

// logTimeUS locks the state, as the real NowUS does, so it would deadlock inside view.
func (w *world) logTimeUS() (us uint64) {
	w.view(func(*state.Reader) { us = w.nowUS() })
	return us
}

func (w *world) view(fn func(*state.Reader)) { w.log.View(fn) }

// apply commits commands that come from elsewhere, and returns when the directors know of them.
func (w *world) apply(cmds []*wire.Command) []*wire.Result {
	defer w.log.Flush()
	return w.log.Commit(cmds...)
}

func (w *world) nudgeDirectors(events []state.Event) {
	if len(events) == 0 {
		return
	}
	w.mu.Lock()
	nudge := w.nudge
	w.mu.Unlock()
	for _, f := range nudge {
		f()
	}
}

// stopNudging leaves the directors to their periodic scans.
func (w *world) stopNudging() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nudge = nil
}

// checkEpochs checks that epochs rise, whatever the commands.
func (w *world) checkEpochs(_ []*wire.Command, results []*wire.Result, _ *state.Reader) {
	for _, res := range results {
		if row := res.GetRow(); row != nil && res.GetCode() == wire.Code_OK && !res.GetDuplicate() {
			if row.GetEpoch() < w.epochs[row.GetId()] {
				w.t.Errorf("session %s fell from epoch %d to %d", row.GetId(), w.epochs[row.GetId()], row.GetEpoch())
			}
			w.epochs[row.GetId()] = row.GetEpoch()
		}
	}
}

func (w *world) must(cmds ...*wire.Command) []*wire.Result {
	w.t.Helper()
	res := w.apply(cmds)
	for i := range res {
		if res[i].GetCode() != wire.Code_OK {
			w.t.Fatalf("%v: %v", cmds[i], res[i].GetCode())
		}
	}
	return res
}

func (w *world) propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	w.mu.Lock()
	w.batches = append(w.batches, cmds)
	w.mu.Unlock()
	w.log.Propose(cmds, done)
}

func (w *world) setRefuse(refuse func(*wire.Command) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.refuse = refuse
}

// refuseCommands is the fault that the field refuse describes.
func (w *world) refuseCommands(p *memlog.Proposal) {
	w.mu.Lock()
	refuse := w.refuse
	w.mu.Unlock()
	if refuse == nil {
		return
	}
	for _, c := range p.Commands {
		if err := refuse(c); err != nil {
			p.Fail(wire.CodeOf(err))
			return
		}
	}
}

func (w *world) proposeWait(c *wire.Command) *wire.Result {
	ch := make(chan *wire.Result, 1)
	w.propose([]*wire.Command{c}, func(res []*wire.Result, err error) {
		if err != nil {
			res = []*wire.Result{{Code: wire.CodeOf(err)}}
		}
		ch <- res[0]
	})
	return <-ch
}

func (w *world) open(id, owner string, attached bool) {
	w.t.Helper()
	res := w.must(w.openCommand(id, owner))
	if attached {
		w.must(&wire.Command{Kind: &wire.Command_Attach{Attach: &wire.Attach{
			Session: id, Epoch: res[0].GetEpoch(), Owner: w.owner(owner), Number: 1, Client: clientOf(id), Fresh: true,
		}}})
	}
}

func (w *world) openCommand(id, owner string) *wire.Command {
	return &wire.Command{Kind: &wire.Command_Open{Open: &wire.OpenSession{
		Session: id, Nonce: []byte(id + "-nonce"), SecretHash: make([]byte, 32), TtlUs: uint64(time.Hour / time.Microsecond),
		Owner: w.owner(owner), DeadlineUs: w.nowUS() + 1e6, By: "test",
	}}}
}

func clientOf(session string) []byte { return fmt.Appendf(nil, "%16.16s", session) }

func (w *world) row(id string) (row *wire.SessionRow) {
	w.view(func(s *state.Reader) { row = s.Row(id) })
	return row
}

// run wraps a worker's handling of a call in fn.
func (w *world) hook(ctx context.Context, name string) error {
	w.mu.Lock()
	fn := w.on[name]
	w.mu.Unlock()
	if fn == nil {
		return nil
	}
	return fn(ctx)
}

func (w *world) set(name string, fn func(context.Context) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.on[name] = fn
}

func (w *world) call(ctx context.Context, name string, do func() error) error {
	if _, ok := ctx.Deadline(); !ok {
		w.t.Errorf("%s has no deadline", name)
	}
	if err := w.hook(ctx, name); err != nil {
		return err
	}
	time.Sleep(time.Millisecond)
	if err := do(); err != nil {
		return err
	}
	return w.hook(ctx, name+"+")
}

func (w *world) Prepare(ctx context.Context, to *wire.WorkerRow, req *wire.PrepareReq) (*wire.PrepareResp, error) {
	return &wire.PrepareResp{}, w.call(ctx, "prepare", func() error {
		if to.GetId() != req.GetMigration().GetTarget().GetWorker() {
			return errors.New("prepare went to another than the target")
		}
		return nil
	})
}

func (w *world) Confirm(ctx context.Context, to *wire.WorkerRow, req *wire.ConfirmReq) (*wire.ConfirmResp, error) {
	resp := &wire.ConfirmResp{}
	w.mu.Lock()
	say := w.say
	w.mu.Unlock()
	for _, o := range req.GetOffers() {
		c := Accept()
		if say != nil {
			c = say(to.GetId(), o)
		}
		resp.Answers = append(resp.Answers, c.Proto())
	}
	return resp, w.call(ctx, "confirm", func() error { return nil })
}

func (w *world) Order(ctx context.Context, to *wire.WorkerRow, req *wire.OrderReq) (*wire.OrderResp, error) {
	resp := &wire.OrderResp{}
	return resp, w.call(ctx, "order", func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.order != nil {
			resp.Sessions, resp.Last = w.order(to.GetId(), req.GetAfter())
		}
		return nil
	})
}

func (w *world) MoveIdle(ctx context.Context, _ *wire.WorkerRow, req *wire.MoveIdleReq) (*wire.MoveIdleResp, error) {
	resp := &wire.MoveIdleResp{}
	return resp, w.call(ctx, "idle", func() error {
		cmd := proto.CloneOf(req.GetBatch())
		cmd.Number = w.at()
		cmd.Moves = slices.DeleteFunc(cmd.Moves, func(m *wire.PlannedMove) bool {
			if w.idle != nil && w.idle(m.GetSession()) {
				return false
			}
			resp.NotIdle = append(resp.NotIdle, m.GetSession())
			if w.batchable != nil && w.batchable(m.GetSession()) {
				resp.Batchable = append(resp.Batchable, m.GetSession())
			}
			return true
		})
		if !req.GetCheckOnly() {
			w.proposeWait(&wire.Command{Kind: &wire.Command_MoveIdle{MoveIdle: cmd}})
		}
		return nil
	})
}

func (w *world) Invite(ctx context.Context, to *wire.WorkerRow, req *wire.InviteReq) (resp *wire.InviteResp, err error) {
	err = w.call(ctx, "invite", func() error {
		m := req.GetMigration()
		b := migrate.BindingOf(testCluster, m)
		var stored *wire.Migration
		w.view(func(s *state.Reader) { stored = s.Migration(m.GetId()) })
		if err := migrate.CheckToken(migrate.Token(req.GetToken()), b, stored, w.nowUS()); err != nil {
			return err
		}
		resp = &wire.InviteResp{Clients: w.clients(m.GetSession())}
		return nil
	})
	return resp, err
}

func (w *world) clients(session string) (clients [][]byte) {
	for _, a := range w.row(session).GetAttachments() {
		clients = append(clients, a.GetClient())
	}
	return clients
}

func (w *world) AwaitWarm(ctx context.Context, to *wire.WorkerRow, req *wire.WarmReq) (resp *wire.WarmResp, err error) {
	err = w.call(ctx, "warm", func() error {
		var m *wire.Migration
		w.view(func(s *state.Reader) { m = s.Migration(req.GetMigration()) })
		resp = &wire.WarmResp{Clients: w.clients(m.GetSession())}
		return nil
	})
	return resp, err
}

func (w *world) SendSession(ctx context.Context, to *wire.WorkerRow, req *wire.SendSessionReq) (resp *wire.SendSessionResp, err error) {
	type answer struct {
		resp *wire.SendSessionResp
		err  error
	}
	ch := make(chan answer, 1)
	w.wg.Go(func() {
		var a answer
		a.err = w.call(ctx, "send", func() error {
			id := req.GetMigration().GetId()
			us := w.pausing(req.GetMigration().SessionCount())
			row := w.row(req.GetMigration().GetSession())
			pivot := &wire.CommitPivot{Migration: id, Change: row.GetChange(), Digest: 1, Attested: id, Warm: req.GetWarm()}
			if req.GetMigration().IsBatch() {
				pivot = w.batchPivot(req)
			}
			res := w.proposeWait(&wire.Command{Kind: &wire.Command_Pivot{Pivot: pivot}})
			a.resp = &wire.SendSessionResp{Migration: res.GetMigration(), FreezeUs: 100, TransferUs: us - 100, PauseUs: us}
			return nil
		})
		if a.err != nil {
			a.resp = nil
		}
		ch <- a
	})
	select {
	case a := <-ch:
		return a.resp, a.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// pausing returns the pause of a transfer in microseconds. It is constant by default,
// or depends on the number of sessions in concurrent transfers.
func (w *world) pausing(sessions int) uint64 {
	w.mu.Lock()
	if w.pause == nil {
		w.mu.Unlock()
		return 2100
	}
	w.handing += sessions
	d := w.pause(w.handing)
	w.mu.Unlock()
	time.Sleep(d)
	w.mu.Lock()
	w.handing -= sessions
	w.mu.Unlock()
	return uint64(d / time.Microsecond)
}

// hang waits for as long as the caller does.
func hang(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// director starts a director in its own term; end ends the term and waits.
func (w *world) director(change ...func(*DirectorConfig)) (d *Director, end func()) {
	cfg := DirectorConfig{
		View: w.view, Propose: w.propose, NowUS: w.logTimeUS, Clock: w, Rand: rand.Reader,
		ClusterID: func() []byte { return testCluster }, Self: "n1", Fencing: promises{w},
		Alive: w.alive,
		Call: Calls{
			Prepare:     w.Prepare,
			Invite:      w.Invite,
			AwaitWarm:   w.AwaitWarm,
			SendSession: w.SendSession,
			Order:       w.Order,
			MoveIdle:    w.MoveIdle,
			Confirm:     w.Confirm,
		},
	}
	for _, f := range change {
		f(&cfg)
	}
	d = NewDirector(cfg)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		d.Run(ctx)
		close(done)
	}()
	w.mu.Lock()
	w.nudge = append(w.nudge, d.RequestScan)
	w.mu.Unlock()
	synctest.Wait()
	return d, func() {
		cancel()
		<-done
	}
}

// quiet waits until no move is running, and checks that.
func (w *world) quiet() {
	w.t.Helper()
	for range 400 {
		time.Sleep(100 * time.Millisecond)
		var open, lost int
		w.view(func(s *state.Reader) { open, lost = len(s.ActiveMigrations()), s.Counts().Ownerless })
		if open == 0 && lost == 0 {
			return
		}
	}
	w.t.Errorf("not settled: %v", w.active())
}

func (w *world) active() (list []*wire.Migration) {
	w.view(func(s *state.Reader) { list = s.ActiveMigrations() })
	return list
}

func (w *world) history(limit int) (list []*wire.Migration) {
	w.view(func(s *state.Reader) { list = s.Migrations(limit) })
	return list
}

func (w *world) proposed(is func(*wire.Command) bool) (n int, batches []int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, b := range w.batches {
		k := 0
		for _, c := range b {
			if is(c) {
				k++
			}
		}
		n += k
		if k > 0 {
			batches = append(batches, k)
		}
	}
	return n, batches
}

func request(session, target string) migrate.Request {
	return migrate.Request{Session: session, Target: target, Reason: wire.Reason_REASON_ADMIN_REQUEST, By: "test"}
}

func states(r migrate.Report) (list []migrate.State) {
	for _, s := range r.Steps {
		list = append(list, s.State)
	}
	return slices.Clip(list)
}
