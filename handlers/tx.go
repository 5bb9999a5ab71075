package handlers

import (
	"context"
	"iter"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// Fence holds values that a handler can pass to external systems, so that they can recognize an outdated or repeated run of
// the handler. Epoch rises whenever the session gets a new owner, so Session and Epoch together are a fencing token. Session,
// Client and Seq identify what has caused the run, such as a call; see [Fence.IdempotencyKey].
type Fence struct {
	Session string
	Epoch   uint64
	Client  string // the client instance's id, 16 bytes; other text if no client library is calling
	Seq     uint64
	// Identity is the Name of the client's [Identity]. If there is no calling
	// client, as in [LiveHooks].Freeze, it is the name of the client that opened the
	// session.
	Identity string
}

// IdempotencyKey returns 32 hexadecimal digits for a service that deduplicates requests. The key is the same
// in every run of a handler for one cause: after a retry, a crash, a move, a recovery or a restore. It differs
// between causes. A cause is a call, a message, one occurrence of an alarm, a task, a task's result, or
// the event of a hook. Work that a restore has lost, and that begins again, is a new cause.
func (f Fence) IdempotencyKey() string { return handler.Fence(f).IdempotencyKey() }

// Tx is a [Handler]'s view of its session: the committed state, with the writes
// of the same client's earlier calls. The handler's writes commit together with
// its reply, or not at all.
type Tx struct {
	tx              *handler.Tx
	sender, taskKey string
	task            *handler.EndedTask
	isUpgrade       bool // the hook of SetStateVersion runs, so typed writes drop unknown fields
	partial         partialReads
}

func (tx *Tx) view() *handler.View    { return tx.tx.View() }
func (tx *Tx) reader() handler.Reader { return tx.view() }

func (tx *Tx) lookup(key string) ([]byte, bool, error) {
	value, ok := tx.Get(key)
	return value, ok, nil
}

// Session returns the session's id.
func (tx *Tx) Session() string { return tx.tx.Session() }

// Identity returns the Name and the Claims of the calling client's credentials, and the caller's Permission in this
// session. The other fields are zero. For alarms, messages, tasks and calls from nodes, Name is the name that opened the
// session. Claims is {} for those, in hooks that no request of a client runs, and if the credentials have none.
func (tx *Tx) Identity() Identity { return identityOf(tx.tx.View()) }

// Fence returns the call's fencing token and idempotency key.
func (tx *Tx) Fence() Fence { return Fence(tx.tx.Fence()) }

// Context returns a context that ends when the caller cancels, when the
// caller's deadline or server.Config.HandlerTimeout passes, when this node stops or loses the
// session, and when the handler has returned. In the first two cases the handler's reply and
// writes are dropped.
func (tx *Tx) Context() context.Context { return tx.tx.Context() }

// Get returns a copy of the value at key, and whether the key exists.
func (tx *Tx) Get(key string) ([]byte, bool) { return tx.tx.Get(key) }

// Scan returns the keys that begin with prefix, in order, with copies of their
// values. It returns only keys greater than after, so that a later call can
// return the next page; an empty after returns all. The loop may write: it
// skips deleted keys and sees the new values of changed keys, but does not see
// keys that were added since it began.
func (tx *Tx) Scan(prefix, after string) iter.Seq2[string, []byte] { return tx.tx.Scan(prefix, after) }

// Put sets key to value. It fails with BAD_KEY unless key has 1 to 1024 bytes of UTF-8, and
// with VALUE_TOO_LARGE or STATE_TOO_LARGE; then it changes nothing.
func (tx *Tx) Put(key string, value []byte) error {
	tx.partial.forget(place{key: key})
	tx.partial.noteWrite(nil, value)
	return tx.tx.Put(key, value)
}

// Delete removes key and reports whether it was there.
func (tx *Tx) Delete(key string) bool { return tx.tx.Delete(key) }

// Incr adds n to the decimal integer at key and returns the sum. A missing key counts as 0.
// Incr fails with BAD_REQUEST if the value is not an integer, or if the sum would overflow.
func (tx *Tx) Incr(key string, n int64) (int64, error) { return tx.tx.Incr(key, n) }

// CompareAndSet sets key to value if its value is old, and reports whether it
// did. In both old and value, nil stands for a missing key.
func (tx *Tx) CompareAndSet(key string, old, value []byte) (bool, error) {
	return tx.tx.CompareAndSet(key, old, value)
}

// Push sends the session's clients a durable message: it commits with the state, arrives
// once and in order, and survives moves and crashes. Push fails with VALUE_TOO_LARGE, also
// if the pushes of this call alone are more than the session can hold.
func (tx *Tx) Push(payload []byte) error { return tx.tx.Push(payload) }

// SetAlarm schedules the handler of [Mux.OnAlarm] to run at the given time,
// with name and payload. It replaces any alarm of the session with the same
// name. The alarm is set when this call's changes are committed. It is stored
// as a delay, time.Until(at), so clock differences between nodes do not matter,
// unless at is a date that the application stored earlier on another node.
//
// A session with an alarm does not expire. Its TTL starts when its last alarm has run.
//
// SetAlarm fails with BAD_KEY unless name has 1 to 1024 bytes of UTF-8 and does not begin with
// "baton.", with VALUE_TOO_LARGE, and with BAD_REQUEST if at is more than ten years away. A session
// has up to 256 alarms and tasks; a call that sets more fails with TOO_MANY.
func (tx *Tx) SetAlarm(name string, at time.Time, payload []byte) error {
	tx.partial.noteWrite(nil, payload)
	return tx.tx.SetAlarm(name, time.Until(at), 0, payload)
}

// SetRecurringAlarm is SetAlarm for an alarm that runs at first, and then once in each period, until it
// is cancelled or set again. The period is at least 10 ms. A failure does not end the schedule.
// Periods that pass during an outage or during retries are skipped.
func (tx *Tx) SetRecurringAlarm(name string, first time.Time, period time.Duration, payload []byte) error {
	tx.partial.noteWrite(nil, payload)
	return tx.tx.SetAlarm(name, time.Until(first), max(period, 1), payload)
}

// Send sends a message that runs a method on a session, which may be this session. The message is
// committed with this handler's changes, and Send never waits for the receiver. It takes effect exactly
// once, after this session's earlier messages to the same receiver, even if this session has ended by
// then. Otherwise it returns to the hook of [Mux.OnUndeliverable]. A message may call internal methods.
// The receiver's reply is discarded.
//
// Up to 256 messages of 1 MiB together wait for one receiver from one sender, and 8192 of 16 MiB from
// all senders. Beyond that the commit is refused: the call fails with INBOX_FULL, and changes nothing.
//
// Send fails with BAD_PAYLOAD if an app would get the message, and the payload is not JSON, is nested more than 100
// levels deep, or has an integer that JavaScript would round.
func (tx *Tx) Send(session, method string, payload []byte) error {
	tx.partial.noteWrite(nil, payload)
	return tx.tx.Send(session, method, payload)
}

// NewSession describes the session that a message opens.
type NewSession struct {
	// Identity is the name of the user for whom the session is opened, as in server.SessionOptions.
	Identity string
}

// Opening returns a Sender whose messages open their receiver if it does not exist, unless its id is a generated one:
//
//	err := Seat.Send(tx.Opening(handlers.NewSession{}), "table:7", players)
//
// The new session is shared, and has the TTL of its [SessionType], or an hour without one. It has no secret, so users reach
// it by their credentials. If a quota or a budget has no room for it, the message returns to the hook of [Mux.OnUndeliverable].
// Send fails like [Tx.Send], and with BAD_REQUEST for an invalid identity.
func (tx *Tx) Opening(o NewSession) baton.Sender {
	return opener{tx, &wire.MessageOpen{TtlUs: uint64(wire.TTLDefault.Microseconds()), Shared: true, Identity: o.Identity}}
}

type opener struct {
	tx   *Tx
	open *wire.MessageOpen
}

func (o opener) Send(session, method string, payload []byte) error {
	o.tx.partial.noteWrite(nil, payload)
	return o.tx.tx.SendOpening(session, method, payload, o.open)
}

// Sender returns the id of the session that sent the message that this handler runs, or "" if the
// handler runs no message.
func (tx *Tx) Sender() string { return tx.sender }

// TaskKey returns the key of the task whose result this handler applies; see [TypedTask.WithKey].
func (tx *Tx) TaskKey() string { return tx.taskKey }

// TaskResult returns, in the hook of [Mux.OnAlarmFailure], the arguments of the result handler that has failed: the task's
// encoded result, or the error of its last attempt. Both are nil in other handlers, and for the failure of an alarm.
func (tx *Tx) TaskResult() (result []byte, err error) {
	if tx.task == nil {
		return nil, nil
	}
	return tx.task.Result, tx.task.Err
}

// Members returns the session's members, sorted by ID. If the Mux has a hook for joins or leaves, these
// are the members that have joined and not left, which a move or a crash does not change. Otherwise
// they are the members that are attached at this moment.
func (tx *Tx) Members() []Member { return membersOf(tx.view()) }

// Destroy ends the session permanently when this handler's changes are committed. The handler's reply,
// pushes and messages are still sent. No other handler runs afterwards, and tasks are cancelled.
// Its open streams close as lost, and their Close hooks run before the session is deleted.
func (tx *Tx) Destroy() error { return tx.tx.Close() }

// CancelAlarm removes the session's alarm of that name, if there is one.
func (tx *Tx) CancelAlarm(name string) { tx.tx.CancelAlarm(name) }

// View is a [ReadHandler]'s view of its session: one version of the state.
type View struct{ v *handler.View }

func (v *View) view() *handler.View    { return v.v }
func (v *View) reader() handler.Reader { return v.v }

func (v *View) lookup(key string) ([]byte, bool, error) {
	value, ok := v.Get(key)
	return value, ok, nil
}

// Members is like [Tx.Members].
func (v *View) Members() []Member { return membersOf(v.v) }

// Session returns the session's id.
func (v *View) Session() string { return v.v.Session() }

// Identity is like [Tx.Identity].
func (v *View) Identity() Identity { return identityOf(v.v) }

// Fence returns the query's fencing token and idempotency key.
func (v *View) Fence() Fence { return Fence(v.v.Fence()) }

// Context returns a context that ends when the caller gives up or is disconnected, when its
// deadline passes, when this node stops, and when the handler has returned.
func (v *View) Context() context.Context { return v.v.Context() }

// Get returns a copy of the value at key, and whether the key exists.
func (v *View) Get(key string) ([]byte, bool) { return v.v.Get(key) }

// Scan returns the keys that begin with prefix, in order, with copies of their
// values. It returns only keys greater than after; an empty after returns all.
func (v *View) Scan(prefix, after string) iter.Seq2[string, []byte] { return v.v.Scan(prefix, after) }
