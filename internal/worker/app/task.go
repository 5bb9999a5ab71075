package app

import (
	"strings"

	"github.com/baton-cluster/baton/internal/observe/tracing"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/internal/worker/task"
)

// TaskPolicy implements task.Apps.
func (p *Pool) TaskPolicy(session, task string) *handler.TaskPolicy {
	_, name, _ := strings.Cut(task, ":")
	app, err := p.choose(session, kindTask, name)
	if err != nil {
		p.recordPostponed(session, name, err)
		return nil
	}
	return app.handler.taskPolicy()
}

// RunTask implements task.Apps. The attempt fails with TASK_LOST if its app disconnects.
func (p *Pool) RunTask(a *task.Attempt) ([]byte, error) {
	_, name, _ := strings.Cut(a.Name, ":")
	req := &request{
		Type: "task", Session: a.Session, Name: name, Key: a.Key, Input: orNull(a.Input), Identity: a.Identity, Epoch: a.Epoch,
		Request: a.Fence().IdempotencyKey(), Attempt: a.Number, Checkpoint: a.Checkpoint, Traceparent: tracing.FromContext(a),
	}
	for {
		app, err := p.await(a, a.Session, kindTask, name)
		if err != nil {
			return nil, err
		}
		x, err := app.conn.begin(a, req)
		if err != nil {
			return nil, err
		}
		if x != nil {
			return p.countResult(p.relayTask(a, req, x))
		}
	}
}

// relayTask passes an app's outputs and checkpoints to the attempt, serves its reads, and returns the task's result.
func (p *Pool) relayTask(a *task.Attempt, req *request, x *exchange) ([]byte, error) {
	defer x.close()
	for {
		m, err := p.receive(a, x, nil)
		switch {
		case err == errAppLost:
			p.lost.Add(1)
			return nil, wire.Errorf(wire.Code_TASK_LOST, "the app that ran attempt %d was lost", a.Number)
		case err != nil:
			return nil, err
		case m.Type == "read":
			page, err := serveRead(a, m)
			if err != nil {
				return nil, err
			}
			x.conn.send(a, page)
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
