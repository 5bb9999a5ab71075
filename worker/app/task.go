package app

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/task"
)

// TaskPolicy implements task.Apps.
func (p *Pool) TaskPolicy(session, task string) (handler.TaskPolicy, error) {
	_, name, _ := strings.Cut(task, ":")
	app, err := p.choose(session, kindTask, name)
	switch {
	case err == errNoHandler:
		return handler.TaskPolicy{}, errMissingHandler(name)
	case err != nil:
		p.recordPostponed(session, name, err)
		return handler.TaskPolicy{}, err
	}
	return app.handler.taskPolicy(), nil
}

func errMissingHandler(name string) error {
	return wire.Errorf(wire.Code_UNKNOWN_METHOD, "no app that serves this session has the handler %q", name)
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
	// The delay also counts from the moment at which the app has connected. Otherwise all tasks that have waited for
	// the app would begin together.
	if early := losses.stagger() - time.Since(app.conn.since); early > 0 {
		return nil, task.PostponedError{After: early}
	}
	req.Finished = a.Steps.TakePage()
	req.Reached = a.Steps.Reached()
	a.Steps.SetLanguage(app.conn.language)
	x, err := app.conn.begin(a, req)
	req.Finished = nil // frees the page
	if x == nil {
		return nil, cmp.Or(err, error(task.PostponedError{After: time.Millisecond}))
	}
	began := time.Now()
	result, err := p.relayTask(a, req, x)
	if task.IsInterruption(err) {
		return nil, err
	}
	losses.TaskLosses = a.Steps.Current().Losses // each step has its own
	// The app counts as lost if its connection has ended, or if it did not answer pings when the attempt's context
	// ended.
	wasSilent := a.Err() != nil && err != nil && app.conn.pulse.isSilent()
	switch isLost := err == errAppLost || wasSilent; {
	case err == errBusy, isLost && req.Isolate && !x.started.Load():
		return nil, task.PostponedError{After: busyRetry + rand.N(busyRetry)}
	case err == errOtherVersion: // no fault of the task
		return nil, task.LostError{Err: err, Losses: losses.addBrokenLink().TaskLosses, After: migrationRetry}
	case isLost:
		p.lost.Add(1)
		next := losses.add(time.Since(began))
		// If the same process connects again soon, only the link had broken, and the task is not to blame.
		if x.pardon().await(a, losses.patience()) {
			next = losses.addBrokenLink()
		}
		return nil, task.LostError{
			Err:    wire.Errorf(wire.Code_TASK_LOST, "the app that ran attempt %d was lost", a.Steps.Current().Number),
			Losses: next.TaskLosses,
			After:  next.stagger(),
		}
	}
	return p.countResult(result, err)
}

// busyRetry is the least delay before a task is offered again to an app that has declined it. An app declines a task
// that is suspected of crashing apps while another suspect runs, if one of the two must run in isolation.
const busyRetry = time.Second

var errBusy = errors.New("the app runs other tasks that were lost")

// relayTask serves the messages of an app that runs an attempt of a task, and returns the task's result. It closes the
// exchange.
func (p *Pool) relayTask(a *task.Attempt, req *request, x *exchange) ([]byte, error) {
	defer x.close()
	for {
		m, err := p.receive(a, x, limits{})
		if err != nil {
			return nil, err
		}
		if x.conn.leaving.Load() {
			a.Steps.Leave()
		}
		var response []byte
		switch err = m.checkReplay(a.Steps); {
		case err != nil:
		case m.Type == "busy" && req.Suspect:
			return nil, errBusy
		case m.Type == "result" && m.Error != nil:
			return nil, m.Error.asTaskError()
		case m.Type == "result":
			return orNull(m.Reply), nil
		default:
			response, err = serveTaskMessage(a, req, x, m)
		}
		// If the steps have ended the attempt, the task gets no response, so that its code cannot catch the reason.
		if err = cmp.Or(a.Steps.Err(), err); err != nil {
			x.cancel()
			return nil, err
		}
		x.conn.send(x.conn.ctx, response)
	}
}

// serveTaskMessage passes an output, a checkpoint, a read, a call or a step on to the attempt, and returns the encoded
// response. After an error the attempt is over.
func serveTaskMessage(a *task.Attempt, req *request, x *exchange, m *message) (_ []byte, err error) {
	switch m.Type {
	case "steps", "step", "commit", "wait":
		return serveSteps(a.Steps, m)
	case "read":
		page, err := serveReads(m, func(m *message) ([]byte, error) { return serveRead(a, m) })
		if err != nil {
			return nil, err
		}
		return page, checkAttemptVersion(a, req.StateVersion)
	case "call":
		reply, err := a.Call(a, m.Name, m.Value)
		return encodeReply(x.id, reply, err), nil
	case "emit":
		err = a.Emit(orNull(m.Value))
	case "checkpoint":
		err = a.SaveCheckpoint(orNull(m.Value))
	case "send":
		format, payload := streamPayload{m.Value, m.Text, m.Bytes}.decode()
		err = a.SendToStream(m.Stream, wire.NewStreamPiece(format, payload, false), orNull(m.Checkpoint))
	default:
		return nil, x.conn.reportInvalid(req, wire.Errorf(wire.Code_BAD_REQUEST, "expected a result, not %q", m.Type))
	}
	return encodeNotice(notice{Type: "ack", ID: x.id, Error: failureOf(err)}), nil
}
