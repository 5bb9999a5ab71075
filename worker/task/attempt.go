package task

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/ctxerr"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/topic"
	"github.com/baton-cluster/baton/worker/handler"
)

const (
	// reportEvery is the least time between two commits of a task's outputs in the background; outputs in between are
	// sent together. A checkpoint, a call, a result or a full queue sends the outputs at once.
	reportEvery = 50 * time.Millisecond
	// outputsMax and outputsBytesMax bound the outputs of an attempt that are queued but not yet sent to the session;
	// Emit blocks beyond them. They are a quarter of the pushes that a session buffers for its clients, so that a
	// client can keep up.
	outputsMax      = wire.OutboxMax / 4
	outputsBytesMax = wire.OutboxBytesMax / 4
	// While all attempts of a node have more than nodeBacklogHigh bytes of uncommitted outputs and messages, each that has
	// more than attemptBacklogLow waits for its commit before it produces more (P9).
	nodeBacklogHigh   = 8 << 20
	attemptBacklogLow = 8 << 10
	// noSpaceRetry is the delay before an attempt sends a report again that was refused because of a quota, a storage
	// limit or overload.
	noSpaceRetry = time.Second
)

// Attempt is the context of a task's function. It ends when the attempt times out, when it is
// superseded, when its steps end it, and when the node stops.
type Attempt struct {
	context.Context
	handler.TaskAttempt
	Steps    *Steps
	reporter *reporter
}

// LogPanic logs a panic of the task's code.
func (a *Attempt) LogPanic(p any, stack []byte) {
	a.reporter.cfg.Log.Error("a task panicked", "session", a.Session, "task", a.Name, "panic", p, "stack", string(stack))
}

// Emit queues an output of the task, which is then pushed to the session's clients. The value must be valid JSON. Emit
// blocks while the queue is full.
func (a *Attempt) Emit(value []byte) error {
	if len(value) > wire.ValueBytesMax {
		return wire.Errorf(wire.Code_VALUE_TOO_LARGE, "an output of a task has at most %d bytes, not %d", wire.ValueBytesMax, len(value))
	}
	if err := a.Steps.noteUse(useEmit); err != nil {
		return err
	}
	for a.Err() == nil {
		if a.reporter.queueOutput(value) {
			return a.reporter.limitBacklog()
		}
		if err := a.reporter.flushOutputs(); err != nil {
			return err
		}
	}
	return context.Cause(a)
}

// SaveCheckpoint stores a value from which a later attempt of the task can continue. It returns when the checkpoint and
// all earlier outputs are committed.
func (a *Attempt) SaveCheckpoint(value []byte) error {
	switch {
	case len(value) > wire.ValueBytesMax:
		return wire.Errorf(wire.Code_VALUE_TOO_LARGE, "a checkpoint has at most %d bytes, not %d", wire.ValueBytesMax, len(value))
	case a.Err() != nil:
		return context.Cause(a)
	}
	if err := a.Steps.noteUse(useCheckpoint); err != nil {
		return err
	}
	_, err := a.reporter.sendAfterOutputs(&wire.TaskReport{HasCheckpoint: true, Checkpoint: value})
	return cmp.Or(err, a.Steps.Err())
}

// Call commits the attempt's queued outputs, and then calls a method of the task's session. The call takes effect once.
// Call fails like backend.Caller.Call, and with TASK_SUPERSEDED if the task was cancelled or a later attempt has begun.
// It ends with ctx, and with the attempt.
func (a *Attempt) Call(ctx context.Context, method string, payload []byte) ([]byte, error) {
	call, err := encodeCall(&wire.TaskCall{Attempt: a.Ref, Method: method, Payload: payload})
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(context.Cause(a), ctxerr.Check(ctx), a.Steps.noteUse(useCall)); err != nil {
		return nil, err
	}
	if err := a.awaitOutputs(ctx); err != nil {
		return nil, err
	}
	both, cancel := context.WithCancel(a) // the attempt's context has the trace
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	reply, err := a.reporter.call(both, wire.TaskCallMethod, call)
	if errors.Is(err, context.Canceled) && ctx.Err() != nil { // ctx may have ended by its deadline
		return nil, wire.AsError(err).WithCause(ctx.Err())
	}
	return reply, err
}

// encodeCall returns the payload of wire.TaskCallMethod. It fails with VALUE_TOO_LARGE or BAD_REQUEST.
func encodeCall(call *wire.TaskCall) ([]byte, error) {
	if size := len(call.GetPayload()); size > wire.ValueBytesMax {
		return nil, wire.Errorf(wire.Code_VALUE_TOO_LARGE, "the input of a call has at most %d bytes, not %d", wire.ValueBytesMax, size)
	}
	payload, err := proto.Marshal(call)
	if err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the name of a method must be UTF-8")
	}
	return payload, nil
}

// awaitOutputs commits the attempt's queued outputs. If ctx ends first, it returns, and the commit goes on.
func (a *Attempt) awaitOutputs(ctx context.Context) error {
	flushed := make(chan error, 1)
	go func() { flushed <- a.reporter.flushOutputs() }()
	select {
	case err := <-flushed:
		return err
	case <-ctx.Done():
		return cmp.Or(context.Cause(a), ctxerr.Check(ctx))
	}
}

// Read implements handler.Reader. Each read is a query of the session's current owner. It fails with TASK_SUPERSEDED
// once the attempt has been replaced.
func (a *Attempt) Read(r *wire.Read) (*wire.Page, error) {
	if err := a.Steps.noteUse(useRead); err != nil {
		return nil, err
	}
	return directReader{a}.Read(r)
}

// directReader reads the session of an attempt for Baton itself, to which the rules of steps do not apply.
type directReader struct{ attempt *Attempt }

func (d directReader) Read(r *wire.Read) (*wire.Page, error) {
	a := d.attempt
	r = proto.CloneOf(r)
	r.Attempt = a.Ref
	payload, err := proto.Marshal(r)
	if err != nil {
		return nil, handler.ErrBadKey // a string is not UTF-8
	}
	payload, err = a.reporter.cfg.Query(a, a.Session, wire.ReadMethod, payload)
	page := new(wire.Page)
	switch {
	case a.Err() != nil:
		return nil, context.Cause(a)
	case err != nil:
		return nil, err
	default:
		return page, proto.Unmarshal(payload, page)
	}
}

// reporter sends an attempt's outputs, checkpoints and result to the session's current owner. Each such report is one
// call, and the reporter makes these calls one at a time and in order.
type reporter struct {
	ctx    context.Context // ends when the attempt is cancelled; unlike Attempt.Context, not at its timeout
	cancel context.CancelCauseFunc
	cfg    *Config
	info   handler.TaskAttempt
	steps  *Steps
	wake   chan struct{} // signals that queue is not empty

	// sending is a semaphore that is held while a report is being sent. It is not a mutex because of the simulation,
	// whose virtual time stands still while a goroutine waits for a mutex.
	sending chan struct{}

	// backlog is the size of the outputs and messages that are queued or being sent, and nodeBacklog its sum for all attempts.
	backlog     atomic.Int64
	nodeBacklog *atomic.Int64

	mu      sync.Mutex
	queue   [][]byte // outputs that are not sent yet
	bytes   int      // the total size of the outputs in queue
	next    uint64   // index of the next output
	number  uint32   // of the attempt, as outputs name it
	streams streamQueue
}

func newReporter(ctx context.Context, cancel context.CancelCauseFunc, runner *Runner, info handler.TaskAttempt) *reporter {
	return &reporter{
		ctx:         ctx,
		cancel:      cancel,
		cfg:         &runner.cfg,
		nodeBacklog: &runner.backlog,
		info:        info,
		wake:        make(chan struct{}, 1),
		sending:     make(chan struct{}, 1),
		next:        info.Outputs,
		number:      info.Number,
	}
}

func (r *reporter) setAttemptNumber(number uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.number = number
}

// countOutputs returns the number of outputs that the task has emitted.
func (r *reporter) countOutputs() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.next
}

// queueOutput numbers an output of the task, and queues it for sending. If the queue is full, it queues nothing and
// returns false.
func (r *reporter) queueOutput(value []byte) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.queue) >= outputsMax || len(r.queue) > 0 && r.bytes+len(value) > outputsBytesMax {
		return false
	}
	push := topic.EncodeOutput(r.info.Name, topic.Output{Key: r.info.Key, Attempt: int(r.number), Index: r.next, Value: value})
	r.queue, r.bytes, r.next = append(r.queue, push), r.bytes+len(push), r.next+1
	r.addBacklog(len(push))
	r.wakeSender()
	return true
}

func (r *reporter) addBacklog(bytes int) {
	r.backlog.Add(int64(bytes))
	r.nodeBacklog.Add(int64(bytes))
}

// limitBacklog commits the attempt's backlog if the node holds too much. It waits for no other attempt.
func (r *reporter) limitBacklog() error {
	if r.backlog.Load() > attemptBacklogLow && r.nodeBacklog.Load() > nodeBacklogHigh {
		return r.flushOutputs()
	}
	return nil
}

func (r *reporter) wakeSender() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// sendOutputs sends queued outputs in the background until the attempt ends. It sends at most once in reportEvery, so
// that outputs in quick succession share a commit.
func (r *reporter) sendOutputs() {
	for {
		select {
		case <-r.wake:
			next := r.cfg.Clock.Now() + reportEvery
			_ = r.flushOutputs() // a failure cancels the attempt
			_ = env.Sleep(r.ctx, r.cfg.Clock, next-r.cfg.Clock.Now())
		case <-r.ctx.Done():
			return
		}
	}
}

func (r *reporter) flushOutputs() error {
	_, err := r.sendAfterOutputs(nil)
	return err
}

// sendAfterOutputs sends the queued outputs and messages for streams, and then report, if it is not nil. After the
// session has refused messages, it sends only a report of a failure.
func (r *reporter) sendAfterOutputs(report *wire.TaskReport) (receipt []byte, _ error) {
	r.sending <- struct{}{}
	defer func() { <-r.sending }()
	r.mu.Lock()
	pushes, outputs := r.queue, r.next
	defer r.addBacklog(-r.bytes - r.streams.cost)
	r.queue, r.bytes = nil, 0
	messages := r.streams.take()
	r.mu.Unlock()
	if len(pushes) > 0 {
		if _, err := r.send(&wire.TaskReport{Pushes: pushes}); err != nil {
			r.cancel(err) // later outputs must not follow a gap
			return nil, err
		}
	}
	if err := r.sendStreamReport(messages); report == nil || err != nil && report.GetResult().GetCode() == wire.Code_OK {
		return nil, err
	}
	report.CheckpointOutputs = outputs
	return r.steps.sendReport(report)
}

// sendResult sends the attempt's last report, after the queued outputs. It adds the outcome to the report: failure if
// that is not nil, and otherwise result.
func (r *reporter) sendResult(report *wire.TaskReport, result []byte, failure error) error {
	report.Result = &wire.Reply{Payload: result}
	if failure != nil {
		report.Result = handler.ErrorReply(failure)
	}
	_, err := r.sendAfterOutputs(report)
	return err
}

// send commits one report at the session's owner. It retries while the report is refused because of a quota, a storage
// limit or overload. It returns STATE_TOO_LARGE and TOO_MANY_ITEMS to the caller. Any other error also cancels the
// attempt, because the report may or may not have taken effect.
func (r *reporter) send(report *wire.TaskReport) (receipt []byte, _ error) {
	report.Attempt = r.info.Ref
	payload, err := proto.Marshal(report)
	report.Pushes, report.StreamSends = nil, nil // frees them during the wait
	for err == nil && r.ctx.Err() == nil {
		receipt, err = r.call(r.ctx, wire.TaskReportMethod, payload)
		switch code := wire.CodeOf(err); {
		case code == wire.Code_OK, code == wire.Code_STATE_TOO_LARGE, code == wire.Code_TOO_MANY_ITEMS:
			return receipt, err
		case isLackOfSpace(err):
			err = env.Sleep(r.ctx, r.cfg.Clock, noSpaceRetry)
		}
	}
	r.cancel(err)
	return nil, context.Cause(r.ctx)
}

// call runs a built-in method on the task's session.
func (r *reporter) call(ctx context.Context, method string, payload []byte) ([]byte, error) {
	if len(payload) > attemptBacklogLow && r.info.NotePayload != nil {
		r.info.NotePayload(len(payload))
	}
	return r.cfg.Call(ctx, r.info.Session, method, payload)
}

// isLackOfSpace reports whether a call was refused, without an effect, because of a quota, a storage limit or overload.
func isLackOfSpace(err error) bool {
	switch wire.CodeOf(err) {
	case wire.Code_BUDGET_EXCEEDED, wire.Code_QUOTA_EXCEEDED, wire.Code_COLLECTIONS_FULL, wire.Code_OVERLOADED:
		return true
	}
	return false
}
