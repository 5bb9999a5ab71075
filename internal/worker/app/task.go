package app

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/internal/worker/task"
)

// TaskPolicy implements task.Apps.
func (p *Pool) TaskPolicy(session, task string) *handler.TaskPolicy {
	_, name, _ := strings.Cut(task, ":")
	app, err := p.choose(session, kindTask, name)
	if err != nil && !(err == errNoHandler && p.absences.noteWait(session, kindTask, name)) { // else RunTask fails the attempt
		p.recordPostponed(session, name, err)
		return nil
	}
	return app.handler.taskPolicy()
}

// RunTask implements task.Apps.
func (p *Pool) RunTask(a *task.Attempt) ([]byte, error) {
	_, name, _ := strings.Cut(a.Name, ":")
	losses := taskLosses{a.Losses, a.Fence().IdempotencyKey()}
	req := &request{
		Type:        "task",
		Session:     a.Session,
		Name:        name,
		Key:         a.Key,
		Input:       orNull(a.Input),
		NullInput:   isNull(a.Input),
		Identity:    a.Identity,
		Epoch:       a.Epoch,
		Request:     losses.task,
		Attempt:     a.Number,
		Checkpoint:  a.Checkpoint,
		Traceparent: tracing.FromContext(a),
		Suspect:     losses.GetCount() > 0,
		Isolate:     losses.needIsolation(),
	}
	app, err := p.chooseForAttempt(a, name)
	if err != nil {
		return nil, err
	}
	req.StateVersion = app.version
	if early := losses.stagger() - time.Since(app.conn.since); early > 0 { // else all would begin when an app returns
		return nil, task.PostponedError{After: early}
	}
	x, err := app.conn.begin(a, req)
	if x == nil {
		return nil, cmp.Or(err, error(task.PostponedError{After: time.Millisecond}))
	}
	began := time.Now()
	result, err := p.relayTask(a, req, x)
	switch isLost := err == errAppLost || a.Err() != nil && err != nil && app.conn.pulse.isSilent(); {
	case err == errBusy, isLost && req.Isolate && !x.started.Load():
		return nil, task.PostponedError{After: busyRetry + rand.N(busyRetry)}
	case err == errOtherVersion: // no fault of the task
		return nil, task.LostError{Err: err, Losses: losses.addBrokenLink().TaskLosses, After: migrationRetry}
	case isLost:
		p.lost.Add(1)
		next := losses.add(time.Since(began))
		if x.pardon().await(a, losses.patience()) {
			next = losses.addBrokenLink()
		}
		return nil, task.LostError{
			Err:    wire.Errorf(wire.Code_TASK_LOST, "the app that ran attempt %d was lost", a.Number),
			Losses: next.TaskLosses,
			After:  next.stagger(),
		}
	}
	return p.countResult(result, err)
}

// busyRetry is the least time after which a task is offered again to an app that was busy.
const busyRetry = time.Second

var errBusy = errors.New("the app runs other tasks that were lost")

// relayTask passes an app's outputs and checkpoints to the attempt, serves its reads, and returns the task's result.
func (p *Pool) relayTask(a *task.Attempt, req *request, x *exchange) ([]byte, error) {
	defer x.close()
	for {
		m, err := p.receive(a, x, limits{})
		switch {
		case err != nil:
			return nil, err
		case m.Type == "busy" && req.Suspect:
			return nil, errBusy
		case m.Type == "read":
			page, err := serveRead(a, m)
			if err == nil {
				err = checkAttemptVersion(a, req.StateVersion)
			}
			if err != nil {
				return nil, err
			}
			x.conn.send(a, page)
			continue
		case m.Type == "call":
			reply, err := a.Call(m.Name, m.Value)
			x.conn.send(a, encodeReply(x.id, reply, err))
			continue
		case m.Type == "emit":
			err = a.Emit(orNull(m.Value))
		case m.Type == "checkpoint":
			err = a.SaveCheckpoint(orNull(m.Value))
		case m.Type != "result":
			return nil, x.conn.reportInvalid(req, wire.Errorf(wire.Code_BAD_REQUEST, "expected a result, not %q", m.Type))
		case m.Error != nil:
			return nil, m.Error.asError()
		default:
			return orNull(m.Reply), nil
		}
		x.conn.notify(notice{Type: "ack", ID: x.id, Error: failureOf(err)})
	}
}
