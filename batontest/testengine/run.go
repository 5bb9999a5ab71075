package testengine

import (
	"context"
	"math"
	"slices"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// firstHurry exceeds the delays with which a node batches signals and outputs, and the period of its fastest polls.
	// Each further hurry of one settle is twice as long, so they add up to 6.3 s. That exceeds the pause of held work,
	// and the time for which an expelled member may return.
	firstHurry = 100 * time.Millisecond
	hurriesMax = 6
	// requestPatience is how far the node's clock is hurried for one request. After that, time passes until its deadline.
	requestPatience = time.Minute
)

// request is a command whose end the kit has yet to learn.
type request struct {
	id      uint64
	session string
	// until is the time up to which the request lets time pass.
	until                                time.Time
	runsAlarms, runsTasks, runsWorkflows bool

	// hurryUntil is the time on the node's clock at which requestPatience ends.
	hurryUntil time.Duration

	// done is nil for a request without an action. Otherwise it is closed when reply and err are set.
	done  chan struct{}
	reply []byte
	err   error
}

// isActing reports whether the request's action is running.
func (r *request) isActing() bool {
	select {
	case <-r.done:
		return false
	default:
		return r.done != nil
	}
}

// addRequest adds a request, and releases the work that it asks for.
func (c *cluster) addRequest(r *request) {
	c.requests = append(c.requests, r)
	c.postponed.release()
	if r.runsAlarms {
		c.gate.alarms.Store(math.MaxInt32)
	}
	if r.runsTasks {
		c.gate.tasks.Store(true)
	}
	if r.runsWorkflows {
		c.gate.workflows.Store(true)
	}
}

// startAction adds a request that ends with its action.
func (c *cluster) startAction(r *request, act action) {
	r.until = time.Now().Add(requestTimeout)
	r.hurryUntil = c.Clock.Now() + requestPatience
	r.done = make(chan struct{})
	c.addRequest(r)
	c.jobs.Go(func() {
		ctx, cancel := context.WithDeadline(c.ctx, r.until)
		defer cancel()
		r.reply, r.err = act(ctx)
		close(r.done)
		c.recorder.announce()
	})
}

// run lets the cluster work until it needs the kit. It returns report.More. wake is the time of the app's next timer,
// or zero.
func (c *cluster) run(wake time.Time) (more bool) {
	for {
		c.settle()
		apps := c.links.status()
		switch {
		case apps.hasRuns:
			return false // the result will come in an order
		case apps.hasRoomMessages || !wake.IsZero() && !time.Now().Before(wake):
			return true
		}
		c.endRequests(apps)
		limit, mayPass := c.timeLimit(apps)
		switch {
		case !mayPass:
			return false
		case apps.hasMessages:
			return true
		case !wake.IsZero() && wake.Before(limit):
			limit = wake
		}
		c.passTime(min(time.Until(limit), c.recorder.untilNextTimer(c.Clock.LogTimeUS())))
	}
}

// settle returns when the apps have work, or else when the node has done all that it can do at the present time. The node
// delays some of that, so settle makes the node's own clock run ahead.
func (c *cluster) settle() {
	synctest.Wait()
	for i := range hurriesMax {
		c.followExpulsions()
		apps := c.links.status()
		mayHaveBatches := i == 0 && (apps.hasAttempts || c.hasTabs())
		if apps.hasRuns || apps.hasRoomMessages || !mayHaveBatches && !c.isBehind() {
			return
		}
		c.Clock.Hurry(firstHurry << i)
	}
}

// followExpulsions lets each listener whose user was expelled try to become a member, because its permission may have risen.
func (c *cluster) followExpulsions() {
	for _, e := range c.recorder.takeExpulsions() {
		for _, t := range c.tabs {
			if t.session == e.session && t.credentials.Identity == e.user && t.ticket == nil {
				c.startAction(&request{}, withoutReply(t.rejoin))
				synctest.Wait()
			}
		}
	}
}

func (c *cluster) hasTabs() bool {
	for _, t := range c.tabs {
		if t.isAttached() {
			return true
		}
	}
	return false
}

// isBehind reports whether the node has work that needs no time to pass.
func (c *cluster) isBehind() (behind bool) {
	nowUS := c.Clock.LogTimeUS()
	c.Log.View(func(st *state.Reader) {
		deadline, ok := st.NextDeadline()
		behind = ok && deadline <= nowUS
		for m := range state.Messages.All(st) {
			behind = behind || st.HasReadyMessages(state.InboxOf(m))
		}
	})
	isDelayed := func(r *request) bool { return r.isActing() && c.Clock.Now() < r.hurryUntil }
	behind = behind || c.postponed.isReleasing() || slices.ContainsFunc(c.requests, isDelayed)
	return behind || c.recorder.hasRow(func(row *wire.SessionRow) bool {
		return hasPendingHook(row) || slices.ContainsFunc(row.GetTimers(), func(t *wire.Timer) bool {
			return t.GetDueUs() <= nowUS && !c.isGated(row, t)
		})
	})
}

// hasPendingHook reports whether a member has yet to join or to leave.
func hasPendingHook(row *wire.SessionRow) bool {
	return slices.ContainsFunc(row.GetMembers(), func(m *wire.Member) bool {
		retry := wire.RetryTimer(wire.RetryOfLeave, m.GetId())
		isFailing := slices.ContainsFunc(row.GetTimers(), func(t *wire.Timer) bool { return t.GetId().Equal(retry) })
		return !isFailing && (m.GetCause() != 0 || !slices.Contains(attachedMembers(row), m.GetId()))
	})
}

// isGated reports whether a timer has no work even if it is due. The gate holds back alarms and tasks. A stream's timer is
// always due, but its only work is the close hook.
func (c *cluster) isGated(row *wire.SessionRow, t *wire.Timer) bool {
	if t.GetId().IsStream() {
		return !t.GetState().GetStream().AwaitsHook()
	}
	if t.GetId().IsTask() {
		return t.GetState().GetResult() == nil && !c.mayRunTask(row, t.GetId().GetName())
	}
	return t.GetId().IsWork() && c.gate.alarms.Load() <= 0
}

// endRequests reports the requests that have ended, and holds the work that no other request asks for.
func (c *cluster) endRequests(apps appStatus) {
	c.requests = slices.DeleteFunc(c.requests, func(r *request) bool {
		isOver := !time.Now().Before(r.until)
		switch {
		case r.done != nil:
			isOver = !r.isActing()
		case c.awaitsAttempt(r, apps) && !r.runsTasks:
			isOver = false
		case r.runsTasks && !apps.hasAttempts && !c.recorder.hasRow(c.hasOpenTask):
			isOver = true
		case r.runsTasks && isOver:
			r.err = wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "a session still has a task after %v", tasksTimeout)
		}
		if isOver {
			c.recorder.recordDone(r.id, r.session, r.reply, r.err)
		}
		return isOver
	})
	if !slices.ContainsFunc(c.requests, func(r *request) bool { return r.runsAlarms }) {
		c.gate.alarms.Store(0)
	}
	c.gate.tasks.Store(slices.ContainsFunc(c.requests, func(r *request) bool { return r.runsTasks }))
	c.gate.workflows.Store(slices.ContainsFunc(c.requests, func(r *request) bool { return r.runsWorkflows }))
}

// hasOpenTask reports whether a session has a task that "run_tasks" must wait for. A task that waits or is held counts
// only when it is due, and a task whose failure the session keeps never does.
func (c *cluster) hasOpenTask(row *wire.SessionRow) bool {
	return slices.ContainsFunc(row.GetTimers(), func(t *wire.Timer) bool {
		// After crashes of its app, the try that retryHeldTasks has asked for begins with a delay.
		hold := t.GetState().GetKept()
		if t.IsHeld() && t.GetState().GetLosses().GetCount() > 0 && hold.GetLater() == 0 && !hold.GetNeedsRetry() {
			return true
		}
		if isWaiting(t) || t.IsHeld() {
			return t.GetAttempt() != nil || t.GetDueUs() <= c.Clock.LogTimeUS()
		}
		return t.GetId().IsTask() && !t.KeepsFailure()
	})
}

// awaitsAttempt reports whether a request lets no time pass because an attempt runs, so that no attempt times out
// because it takes real time. An advance beside "run_tasks" does let it pass: that is how a test causes a timeout.
func (c *cluster) awaitsAttempt(r *request, apps appStatus) bool {
	return apps.hasAttempts && (r.runsTasks || r.runsWorkflows && !c.gate.tasks.Load() && c.recorder.workflows.hasAttempts())
}

// timeLimit returns the time up to which the requests let time pass, if any does.
func (c *cluster) timeLimit(apps appStatus) (limit time.Time, mayPass bool) {
	for _, r := range c.requests {
		if !c.awaitsAttempt(r, apps) && (!mayPass || r.until.Before(limit)) {
			limit, mayPass = r.until, true
		}
	}
	return limit, mayPass
}

// passTime lets time pass for d, or until something happens. d must end at the next timer of a session: the node's
// polls pause while it is idle, and held work hides the later timers of its session from that pause.
func (c *cluster) passTime(d time.Duration) {
	select {
	case <-c.recorder.news: // of the past
	default:
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-c.recorder.news:
	case <-timer.C:
	}
}
