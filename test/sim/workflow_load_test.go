package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// workflowsSettle is how long the workflows of a healed cluster may take to end.
const workflowsSettle = 5 * time.Minute

// workflowLoad starts, answers and cancels workflows. It calls through nodes, so its sessions can sleep.
type workflowLoad struct {
	w     *world
	model *workflowModel
	ids   []string // of the sessions
	rng   *rand.Rand
	ctx   context.Context // ends with the world

	stopping chan struct{} // closed when no further workflow shall begin
	drivers  sync.WaitGroup
}

// openWorkflows opens sessions for workflows.
func (w *world) openWorkflows(sessions int) *workflowLoad {
	l := &workflowLoad{w: w, model: w.workflows, rng: rand.New(rand.NewPCG(w.seed, 10)), ctx: w.ctx, stopping: make(chan struct{})}
	ctx, cancel := context.WithTimeout(w.ctx, patience)
	defer cancel()
	for i := range sessions {
		id, _, err := w.machines[0].running().OpenSession(ctx, server.SessionOptions{ID: fmt.Sprint("workflow-", i), TTL: baton.TTLNever})
		rig.Must(w.t, err)
		l.ids = append(l.ids, id)
	}
	return l
}

// loadWorkflows runs one random workflow after the other in each session, until settle.
func (w *world) loadWorkflows(sessions int) *workflowLoad {
	l := w.openWorkflows(sessions)
	for _, id := range l.ids {
		s := l.newSender(id)
		l.drivers.Go(func() { l.drive(s) })
	}
	return l
}

func (l *workflowLoad) newSender(session string) *workflowSender {
	return &workflowSender{l.w, l.model, session, rand.New(rand.NewPCG(l.rng.Uint64(), 1))}
}

// drive runs workflows in one session. Most run to their end, some are cancelled, and some replaced by the next.
func (l *workflowLoad) drive(s *workflowSender) {
	stopAnswers := func() {}
	for replaces := false; l.ctx.Err() == nil; {
		if !replaces && !l.w.pause(l.stopping, s.rng, 3*time.Second) {
			s.finish(l.ctx)
			break
		}
		r := l.model.newRun(drawRequests(s.rng))
		s.start(l.ctx, r, replaces)
		stopAnswers()
		stopAnswers = s.answerAll(l.ctx, r)
		fate := s.rng.IntN(8)
		replaces = fate == 0
		if fate > 1 {
			select {
			case <-r.ended:
			case <-l.ctx.Done():
			}
			continue
		}
		sleepWithin(l.ctx, s.within(5*time.Second))
		if !replaces {
			s.cancel(l.ctx, r)
		}
	}
	stopAnswers()
}

// settle checks in a healed cluster that all workflows end, and leave nothing behind. It returns what they have done.
func (l *workflowLoad) settle(a *admin.Client) map[string]int {
	close(l.stopping)
	stopped := make(chan struct{})
	go func() {
		l.drivers.Wait()
		close(stopped)
	}()
	for end := time.Now().Add(workflowsSettle); !l.w.violated(); time.Sleep(time.Second) {
		left := l.listRemains(a)
		select {
		case <-stopped:
			if len(left) == 0 {
				return l.model.copyCounts()
			}
		default:
		}
		if time.Now().After(end) {
			l.w.violation("workflows have stalled, or their journals stay: %v", left)
		}
	}
	return l.model.copyCounts()
}

// listRemains describes the sessions that have a task or a journal. It retries each step and result handler that was given up
// because its owners kept crashing.
func (l *workflowLoad) listRemains(a *admin.Client) (left []string) {
	ctx, cancel := context.WithTimeout(l.ctx, callTime)
	defer cancel()
	for _, id := range l.ids {
		info, err := a.Session(ctx, id)
		if err != nil {
			left = append(left, fmt.Sprintf("%s: %v", id, err))
			continue
		}
		c := info.Contents
		if slices.ContainsFunc(c.Tasks, func(t admin.TaskInfo) bool { return t.State == admin.TaskKept || t.NeedsRetry }) {
			_, err = a.RetryFailures(ctx, admin.FailureRequest{ID: id})
		}
		if len(c.Tasks) > 0 || slices.ContainsFunc(c.Collections, func(c admin.CollectionInfo) bool { return wire.IsJournal(c.Name) }) {
			left = append(left, fmt.Sprintf("%s: %+v, %v", id, c, err))
		}
	}
	return left
}

// workflowSender makes the calls for one session's workflows, each through a random node. It is for one goroutine.
type workflowSender struct {
	w       *world
	model   *workflowModel
	session string
	rng     *rand.Rand
}

func (s *workflowSender) within(d time.Duration) time.Duration {
	return time.Duration(s.rng.Int64N(int64(d) + 1))
}

// repeat repeats a call until it reports that it has a response, or ctx ends.
func (s *workflowSender) repeat(ctx context.Context, call func(context.Context, baton.Caller) (isDone bool)) {
	for ctx.Err() == nil {
		machines := s.w.machines
		if node := machines[s.rng.IntN(len(machines))].running(); node != nil {
			callCtx, cancel := context.WithTimeout(ctx, callTime)
			isDone := call(callCtx, node.Session(s.session))
			cancel()
			if isDone {
				return
			}
		}
		sleepWithin(ctx, s.within(time.Second))
	}
}

// start starts a run, and checks the record of the former one. Unless it replaces that one, it waits for its end.
func (s *workflowSender) start(ctx context.Context, r *workflowRun, replaces bool) {
	s.repeat(ctx, func(ctx context.Context, session baton.Caller) bool {
		former, err := startWorkflow.Call(ctx, session, startRequest{Run: r.id, Replaces: replaces})
		if err == nil && former.Run != 0 {
			s.model.checkRecord(former)
		}
		return err == nil
	})
}

// finish waits for the end of the session's last run, and checks its record.
func (s *workflowSender) finish(ctx context.Context) { s.start(ctx, s.model.newRun(nil), false) }

func (s *workflowSender) cancel(ctx context.Context, r *workflowRun) {
	s.repeat(ctx, func(ctx context.Context, session baton.Caller) bool {
		_, err := cancelWorkflow.Call(ctx, session, r.id)
		return err == nil
	})
}

// answerAll sends up to two answers to each wait of a run that has started, and at least one to an endless wait.
func (s *workflowSender) answerAll(ctx context.Context, r *workflowRun) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var senders sync.WaitGroup
	for _, o := range r.ops() {
		if o.kind != opWait {
			continue
		}
		answers := s.rng.IntN(3)
		if o.duration == endless {
			answers = max(answers, 1)
		}
		for range answers {
			sender := &workflowSender{s.w, s.model, s.session, rand.New(rand.NewPCG(s.rng.Uint64(), 1))}
			senders.Go(func() {
				sender.awaitMoment(ctx, o)
				sender.answer(ctx, o)
			})
		}
	}
	return func() {
		cancel()
		senders.Wait()
	}
}

// awaitMoment returns before a wait, as it begins, as it times out, or at any time during or after it.
func (s *workflowSender) awaitMoment(ctx context.Context, o *op) {
	const race = 5 * time.Millisecond // about the time of a commit
	moment := s.rng.IntN(6)
	if moment == 0 {
		sleepWithin(ctx, s.within(time.Second))
		return
	}
	select {
	case <-o.asked:
	case <-ctx.Done():
	}
	switch {
	case moment == 1:
		sleepWithin(ctx, s.within(race)*time.Duration(s.rng.IntN(2)))
	case o.duration == endless:
		sleepWithin(ctx, s.within(2*shortSleep))
	case moment == 2:
		sleepWithin(ctx, s.within(2*o.duration+time.Second))
	case s.w.trueRates:
		sleepWithin(ctx, o.duration-race+s.within(3*race))
	default:
		drift := time.Duration(driftMax * float64(o.duration))
		sleepWithin(ctx, o.duration-drift+s.within(2*drift+race))
	}
}

// answer resolves a wait, and tells the model the response. After an unknown outcome, it sends another value.
func (s *workflowSender) answer(ctx context.Context, o *op) {
	s.repeat(ctx, func(ctx context.Context, session baton.Caller) bool {
		value := s.model.newValue()
		_, err := answerWorkflow.Call(
			ctx,
			session,
			answerRequest{Run: o.run.id, Name: o.name, Value: value, MayBeEarly: s.rng.IntN(2) == 0},
		)
		switch {
		case err == nil:
			s.model.count("answers accepted")
			s.model.observe(o, "a sender", strconv.Itoa(value))
		case baton.CodeOf(err) == baton.CodeWaitEnded:
			s.model.count("answers refused")
			s.model.observeRefusal(o, strconv.Itoa(value))
		case baton.CodeOf(err) == baton.CodeOtherWait:
			s.model.observeTooEarly(o, strconv.Itoa(value))
			return false
		default:
			return baton.AppCode(err) == codeReplaced
		}
		return true
	})
}
