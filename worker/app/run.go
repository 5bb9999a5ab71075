package app

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// run executes one handler or hook in an app, on behalf of the session's owner: it sends the request, serves the app's
// reads, and applies the result to the transaction.
type run struct {
	pool *Pool
	tx   *handler.Tx // nil for a query or an authorization
	view *handler.View
	req  *request
	// hasMissed is set once an app has asked for the session's state.
	hasMissed bool
	// recording serves the reads of authorize in place of view. isOwners is that of handler.SessionInfo.
	recording *handler.View
	isOwners  bool
}

// execute sends the request to an app, applies the app's result to the transaction, and returns the reply. If the app
// has not cached the session's state, execute sends the request again with the state. If the app is lost, execute tries
// another app, and fails with APP_CRASHED after lossesMax such losses.
func (r *run) execute() ([]byte, error) {
	if r.req.Kind == kindCall || r.req.Kind == kindQuery {
		if err := checkInput(r.req.Input); err != nil {
			return nil, err
		}
	}
	f, req := r.view.Fence(), r.req
	req.NullInput = isNull(req.Input)
	req.Type, req.Session, req.Input, req.Version = "run", f.Session, orNull(req.Input), r.view.Label()
	req.Identity, req.Epoch, req.Request = f.Identity, f.Epoch, f.IdempotencyKey()
	req.Claims = string(r.view.Claims())
	req.describeMembers(r.view)
	for {
		losses := r.pool.suspects.count(req.Request)
		if losses >= lossesMax {
			return nil, r.failAsCrashed()
		}
		app, err := r.chooseApp()
		if err == nil {
			err = r.protectMemory(app)
		}
		if err != nil {
			return nil, err
		}
		req.Kind, req.Isolate = app.kind, losses >= isolateAfter
		req.StateVersion = app.version
		r.view.IsShared = app.kind == kindQuery && app.handler.Shared
		m, err := r.send(app.conn)
		switch {
		case err == errInterrupted:
			return nil, handler.NotRunError{Err: err}
		case err == errNoTurn:
			return nil, postponeCall(req, "this user's earlier requests keep the app busy: retry")
		case err != nil:
			return nil, err
		case m == nil: // the app is gone or was blocked: choose again
		case m.Type == "miss" && !r.hasMissed:
			r.pool.missed.Add(1)
			r.hasMissed = true
		default:
			if losses > 0 {
				r.pool.suspects.forget(req.Request)
			}
			return r.pool.countResult(r.apply(app.conn, m))
		}
	}
}

func (r *run) failAsCrashed() error {
	r.pool.suspects.forget(r.req.Request)
	r.pool.crashed.Add(1)
	r.pool.cfg.Log.Error(
		"a request does not run again: app after app was lost while it ran",
		"session", r.req.Session,
		"handler", r.req.Name,
	)
	return wire.Errorf(
		wire.Code_APP_CRASHED,
		"%d apps were lost or blocked while they ran %q, so it does not run again; nothing was changed",
		lossesMax,
		r.req.Name,
	)
}

// chooseApp returns the app that is to run the request, after it has checked that the caller may use the handler and
// that the handler may run now. It never waits for an app to connect, because the session may instead move to a node
// that has an app. If there is no app, a request with a transaction fails with a handler.NotRunError, so that the
// worker runs it again later.
func (r *run) chooseApp() (app choice, err error) {
	req := r.req
	stored := versionOf(r.view)
	if app, err = r.pool.chooseAt(req.Session, stored, req.Kind, req.Name); err == nil {
		r.view.ConfirmMethod(req.meterName())
	}
	switch isMethod := req.Kind == kindCall || req.Kind == kindQuery; {
	case err == errNoHandler && isMethod:
		return app, wire.Errorf(wire.Code_UNKNOWN_METHOD, "no app that serves this session has the method %q", req.Name)
	case err == errNoHandler && req.Stream != nil && req.Stream.End == nil:
		return app, wire.Errorf(wire.Code_UNKNOWN_METHOD, "no app that serves this session has the stream %q", req.Name)
	case err == errNoHandler && req.isOfLogin():
		return app, handler.ErrNoAuthorizer
	case err == errNoHandler && req.Kind == kindFailure:
		return app, handler.ErrNoFailureHook
	case err == errNoHandler && (req.Kind == kindAlarm || req.Kind == kindTaskResult || req.Kind == kindStreamClose):
		return app, errMissingHandler(req.Name)
	case err != nil && r.tx != nil:
		r.pool.recordPostponed(req.Session, req.Name, err)
		return app, handler.NotRunError{Err: err}
	case err != nil:
		r.pool.recordPostponed(req.Session, req.Name, err)
		return app, err
	case req.Kind == kindStreamEnd && !app.handler.OnEnd:
		return app, handler.ErrNoEndHook
	case isMethod && app.handler.Internal && !r.view.MayCallInternal():
		return app, wire.Errorf(
			wire.Code_PERMISSION_DENIED,
			"method %q is internal: it needs the permission internal, which the tokens of back ends have",
			req.Name,
		)
	case isMethod && app.handler.Permission != "" && r.view.Permission() < wire.Permission_PERMISSION_CLOSE:
		return app, wire.Errorf(wire.Code_PERMISSION_DENIED, "method %q needs the permission close", req.Name)
	case app.kind == kindCall && r.tx == nil:
		return app, wire.Errorf(wire.Code_NOT_READ_ONLY, "method %q may write: call it instead of querying it", req.Name)
	case r.needsMigration(stored, app.version):
		return app, handler.ErrNeedsUpgrade
	case req.Kind == kindMigrate && app.version == stored: // an app with the session's own version is back
		return app, handler.NotRunError{Err: errNoHandler}
	case r.tx != nil && app.kind != kindQuery && !r.pool.admitRun(req, app.conn):
		return app, errRoomChangesHands(req)
	case r.awaitsJoin(app):
		return app, handler.ErrAwaitsJoin
	}
	return app, nil
}

// meterName returns the name under which metrics count the request's handler: the session's type and the handler's
// name, such as "cart:add".
func (r *request) meterName() string {
	typ, _ := typeOf(r.Session)
	return typ + ":" + cmp.Or(hookNames[r.Kind], r.Name)
}

// send sends the request to one app, serves the app's reads, and returns the app's final response. It returns nil and
// no error if the request must be sent again: because the app was lost or blocked, or because the time limit passed
// before the app had begun the handler.
func (r *run) send(c *conn) (*message, error) {
	var l limits
	r.req.Next = 0
	if r.tx != nil {
		l.interrupted = r.tx.Interrupted()
		if r.req.Kind != kindQuery {
			r.tx.DiscardItems() // an app that was lost may have sent edits
			r.req.Next, r.req.Lists = r.tx.NextLabel(), lastNumbers(r.view)
			r.req.Streams, r.req.ItemBytes = listStreams(r.tx), r.itemBytesFor(c)
		}
	}
	r.req.Tasks = listTasks(r.view, r.req.Kind == kindQuery)
	ctx := r.view.Context()
	r.req.Traceparent = tracing.FromContext(ctx)
	// Wait until the user may have another request at this app; see turns.go.
	turn, err := c.turns.take(ctx, r.view.User(), r.tx != nil || r.isOwners, l.interrupted)
	if err == errAppLost {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	r.req.Account = cmp.Or(turn.account(), c.turns.accountOf(r.req.memberIdentity))
	silences := c.pulse.silences.Load()
	x, err := r.begin(ctx, c)
	if x == nil {
		turn.end()
		return nil, err
	}
	defer x.close()
	place := c.queue.enter()
	var timer *time.Timer
	timeout := r.pool.cfg.Tuning.HandlerTimeout(r.pool.cfg.HandlerTimeout)
	if timeout > 0 {
		timer = time.NewTimer(timeout)
		defer timer.Stop()
		l.timeIsUp = timer.C
	}
	// Serve the handler's reads of collections until the app sends its final response.
	m, err := r.pool.receive(ctx, x, l)
	if err == nil {
		c.queue.Pass(place)
	}
	for err == nil && m.Type == "read" {
		if timer != nil && r.isLoad(m) {
			timer.Reset(timeout)
		}
		if err = r.serveRead(ctx, c, m); err == nil {
			m, err = r.pool.receive(ctx, x, l)
		}
	}
	if err != nil {
		return nil, r.judgeFailure(x, silences, err)
	}
	turn.end()
	r.pool.recordReportedLosses(c, m.Losses)
	return m, nil
}

// begin sends the request, as conn.begin does. It holds a copy of the state only meanwhile, because a user may have
// thousands of requests that wait for their turn or their result.
func (r *run) begin(ctx context.Context, c *conn) (*exchange, error) {
	if r.hasMissed {
		r.req.State = readState(r.view)
		defer func() { r.req.State = nil }()
	}
	if r.view.IsShared {
		return c.begin(ctx, r.req.withoutCaller())
	}
	return c.begin(ctx, r.req)
}

// isLoad reports whether the app has sent the read to build the data that it keeps in memory for the session. Such a
// read restarts the handler's time limit, and does not count against the limits for reads; the app bounds these reads
// itself. A query or an authorization cannot make such reads.
func (r *run) isLoad(read *message) bool { return read.Load && !r.req.onlyReads() }

// judgeFailure decides what follows when the wait for an app's result has ended with err. It returns nil if the request
// must be sent again, and otherwise the request's error. The parameter silences is the value that the connection's
// pulse.silences had when the request was sent.
//
// If the app was lost or has stopped answering pings, the request may be the cause, so judgeFailure counts a loss
// against the request. It does so even if the caller has given up, because the caller may repeat the request.
func (r *run) judgeFailure(x *exchange, silences uint32, err error) error {
	mayHaveBegun := !r.req.Isolate || x.started.Load()
	switch {
	case err == handler.ErrTimeLimit && !mayHaveBegun: // the request was still queued behind other isolated requests
		return nil
	case err == errAppLost, err == handler.ErrTimeLimit && !x.conn.wasResponsive(silences):
		err = nil
	case !x.conn.pulse.isSilent():
		return err
	}
	r.pool.lost.Add(1)
	if mayHaveBegun {
		r.pool.suspects.addLoss(r.req.Request, x.pardon())
	}
	return err
}

// serveRead handles a message "read" from the running handler, and sends the response to the app.
func (r *run) serveRead(ctx context.Context, c *conn, m *message) error {
	page, err := serveReads(m, r.editAndRead)
	switch {
	case wire.CodeOf(err) == wire.Code_BAD_REQUEST:
		return c.reportInvalid(r.req, err)
	case err == nil:
		c.send(ctx, page)
	}
	return err
}

// editAndRead applies the edits of collections that a read carries, and returns the page that it selects.
func (r *run) editAndRead(m *message) (page []byte, err error) {
	if !r.req.onlyReads() {
		err = applyEdits(r.tx, m.Edits)
	}
	from := handler.Reader(cmp.Or(r.recording, r.view))
	if r.isLoad(m) {
		from = r.view.Unbounded()
	}
	if err == nil {
		page, err = r.pool.readAccess(r.view, m)
	}
	if err == nil && page == nil {
		page, err = serveRead(from, m)
	}
	return page, err
}

// readState returns the session's state as an app sees it: the keys that begin with wire.AppPrefix, without that
// prefix, and their values.
func readState(v *handler.View) map[string]json.RawMessage {
	state := map[string]json.RawMessage{}
	for key, value := range v.Scan(wire.AppPrefix, "") {
		state[key[len(wire.AppPrefix):]] = value
	}
	return state
}

// listTasks returns the session's tasks that belong to apps.
func listTasks(v *handler.View, withCheckpoints bool) (tasks []taskProgress) {
	for _, id := range v.Tasks() {
		if _, name, ok := strings.Cut(id.Name, ":"); ok {
			p, _ := v.Task(id.Name, id.Key)
			if !withCheckpoints {
				p.Checkpoint = nil
			}
			tasks = append(tasks, taskProgress{Name: name, Key: id.Key, Attempts: p.Attempts, Outputs: p.Outputs, Checkpoint: p.Checkpoint})
		}
	}
	return tasks
}

// apply applies an app's response to the transaction, and returns the reply.
func (r *run) apply(c *conn, m *message) ([]byte, error) {
	switch {
	case m.Type != "result":
		return nil, c.reportInvalid(r.req, wire.Errorf(wire.Code_BAD_REQUEST, "expected a result, not %q", m.Type))
	case m.Error != nil:
		return nil, m.Error.asError()
	case m.Later && r.req.Kind == kindStreamMessage:
		return nil, handler.ErrLater
	case r.req.onlyReads():
		return orNull(m.Reply), nil
	}
	typ, _ := typeOf(r.req.Session)
	err := changes{tx: r.tx, clock: r.pool.cfg.Clock, typ: typ, handlers: c.types[typ], token: r.pool.findToken(c.tokenHash)}.apply(m)
	if wire.CodeOf(err) == wire.Code_BAD_REQUEST {
		err = c.reportInvalid(r.req, err)
	}
	return orNull(m.Reply), err
}

// reportInvalid logs that an app has responded with an invalid message, and returns the error for the caller. That is
// BAD_PAYLOAD, which also ends a task that has made the call: another attempt would be refused again.
func (c *conn) reportInvalid(r *request, why error) error {
	text := wire.Clip(wire.AsError(why).Message, 200)
	c.log.Error("an app sent an invalid result", "session", r.Session, "handler", r.Name, "err", text)
	return wire.Errorf(wire.Code_BAD_PAYLOAD, "the result of %q is invalid: %s", r.Name, text)
}

// countResult counts the outcome of a handler or a task as Stats.OK or Stats.Failed, and passes the outcome on. The
// reply is dropped if err is set.
func (p *Pool) countResult(reply []byte, err error) ([]byte, error) {
	if err == handler.ErrLater {
		return nil, err
	}
	if err != nil {
		p.failed.Add(1)
		return nil, err
	}
	p.ok.Add(1)
	return reply, nil
}
