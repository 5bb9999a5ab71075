package handler

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// The exported methods in this file are for the code that runs a stream's hooks, not for the hooks.

// The records of streams whose clients are released last until their close hooks have run. These limits include them,
// so that clients which open and close streams quickly leave the session timers for its alarms and tasks.
const (
	recordsPerMemberMax  = 2 * wire.StreamsPerMemberMax
	recordsPerSessionMax = wire.StreamsPerSessionMax + wire.StreamsPerSessionMax/2
)

// fewStreams is how many streams a member can get from the last quarter of a session's streams (P9).
const fewStreams = 2

// EndGaveWay is the end of a stream that was closed for a new stream.
var EndGaveWay = &wire.StreamEnd{
	Reason:  wire.StreamEnd_REASON_LOST,
	Code:    wire.Code_STREAM_LOST,
	Message: "the stream has given way to a new one while its client was away",
}

var (
	endExpelled = &wire.StreamEnd{
		Reason:  wire.StreamEnd_REASON_LOST,
		Code:    wire.Code_STREAM_LOST,
		Message: "a handler has expelled the stream's user",
	}
	endDestroyed = &wire.StreamEnd{
		Reason:  wire.StreamEnd_REASON_LOST,
		Code:    wire.Code_SESSION_CLOSED,
		Message: "the application has closed the session",
	}
	errAwaitsCloseHooks = NotRunError{Err: wire.Errorf(wire.Code_RETRY, "the close hooks of earlier streams must run first: retry")}
)

// NewStream is a stream that a client asks to open.
type NewStream struct {
	Name  string
	InApp bool
	Life  wire.Life
	// Absent lists the streams whose tabs are not connected, the longest absent first. They give way at a limit.
	Absent []string
}

// BeginStream adds the record of a stream of the calling tab, and returns its description. The id derives from the
// call, so it is the same in each run. If the stream would exceed a limit, BeginStream names an absent stream that the
// caller must release in this transaction, or fails with TOO_MANY. It returns a NotRunError if the stream only has to
// wait for close hooks that are about to run.
func (tx *Tx) BeginStream(s NewStream) (_ StreamInfo, givesWay string, err error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	id := &wire.TimerID{Kind: wire.TimerKind_TIMER_KIND_STREAM, Name: s.Name, Key: tx.req.Fence.IdempotencyKey()[:wire.StreamIDBytes]}
	if s.InApp {
		id.Kind = wire.TimerKind_TIMER_KIND_APP_STREAM
	}
	if tx.findStream(id.Key) != nil {
		return StreamInfo{}, "", wire.Errorf(wire.Code_BAD_REQUEST, "this client instance has opened a stream with the same seq before")
	}
	if givesWay, err = checkStreamLimits(tx.streamTimers(), tx.req.Tab.MemberID(), s.Absent); err != nil {
		return StreamInfo{}, "", err
	}
	record := &wire.StreamRecord{
		Tab:        tx.req.Tab.ID,
		Identity:   tx.req.Tab.Identity,
		FirstEpoch: s.Life.FirstEpoch,
		Recovery:   s.Life.Recovery,
	}
	change := &wire.TimerChange{Id: id, DueUs: state.DueAlwaysUS, State: &wire.TimerState{Cause: NewCause(), Stream: record}}
	tx.timers = append(tx.timers, change)
	return DescribeStream(state.TimerAfter(change, nil, 0, 0), nil), givesWay, nil
}

// checkStreamLimits decides whether a member may add a stream to the given records. It returns the id of an absent
// stream that must give way, or "" if none must.
func checkStreamLimits(records []*wire.Timer, member string, absent []string) (givesWay string, err error) {
	var own, live, ownLive []string
	var isHookDue, isOwnHookDue bool
	for _, t := range records {
		id, record := t.GetId().GetKey(), t.GetState().GetStream()
		isOwn := record.Client().MemberID() == member
		if isOwn {
			own = append(own, id)
		}
		if record.GetReleased() && t.GetState().GetFailures() == 0 {
			isHookDue, isOwnHookDue = true, isOwnHookDue || isOwn
		}
		if !record.GetReleased() {
			live = append(live, id)
			if isOwn {
				ownLive = append(ownLive, id)
			}
		}
	}
	var candidates []string
	switch {
	case len(own) >= recordsPerMemberMax && isOwnHookDue, len(records) >= recordsPerSessionMax && isHookDue:
		return "", errAwaitsCloseHooks
	case len(own) >= recordsPerMemberMax || len(records) >= recordsPerSessionMax:
		return "", wire.Errorf(
			wire.Code_TOO_MANY,
			"the close hooks of too many streams have failed: see `baton session show`, and `baton session retry`",
		)
	case len(ownLive) >= wire.StreamsPerMemberMax:
		candidates = ownLive
	case len(live) >= wire.StreamsPerSessionMax, len(live) >= wire.StreamsPerSessionMax/4*3 && len(ownLive) >= fewStreams:
		candidates = live
	default:
		return "", nil
	}
	for _, id := range absent {
		if slices.Contains(candidates, id) {
			return id, nil
		}
	}
	return "", wire.Errorf(
		wire.Code_TOO_MANY,
		"a member has at most %d streams, and fewer when the session is near its %d: close one first",
		wire.StreamsPerMemberMax,
		wire.StreamsPerSessionMax,
	)
}

// CanTakeMessage reports whether the hook for a stream's message with the given number may run next: the stream is
// open, has taken all earlier messages and no other, and its client is not far behind.
func (o *Overlay) CanTakeMessage(id string, number uint64) bool {
	record := o.findStream(id, nil).GetState().GetStream()
	return record != nil && record.GetEnd() == nil && record.GetTaken()+1 == number &&
		o.drafts.describe(o.base, wire.StreamList(id)).GetBytes() <= wire.StreamBacklogHigh
}

// TakeMessage counts the next message of a stream's client as taken (B1), and returns the stream's description. It
// fails if the message is invalid, or follows the end of the client's messages.
func (tx *Tx) TakeMessage(id string, message wire.StreamPiece) (StreamInfo, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	t, err := tx.findOpenStream(id)
	if err != nil {
		return StreamInfo{}, err
	}
	if err := message.CheckInput(); err != nil {
		return StreamInfo{}, err
	}
	if t.GetState().GetStream().GetInputEnded() {
		return StreamInfo{}, wire.Errorf(wire.Code_BAD_REQUEST, "the client has sent a message after the end of its messages")
	}
	record := tx.editStream(t).State.Stream
	record.Taken++
	record.InputEnded = message.Format() == wire.StreamInputEnd
	return DescribeStream(t, tx.streamList(id)), nil
}

// releaseStreamsOfExpelled ends the streams of the users whom the handler has expelled. A user who is admitted again
// must open new streams, so that their open hooks check the user's new rights (P7).
func (tx *Tx) releaseStreamsOfExpelled() {
	if len(tx.expelled) == 0 {
		return
	}
	for _, t := range timersAfter(tx.over.base, slices.Concat(tx.over.timers, tx.timers)) {
		if r := t.GetState().GetStream(); r != nil && !r.GetReleased() && slices.Contains(tx.expelled, r.GetIdentity()) {
			tx.ReleaseStream(t.GetId().GetKey(), endExpelled)
		}
	}
}

// closeStreamsWithSession closes the open streams if the handler has closed the session, so that their close hooks run (B3).
func (tx *Tx) closeStreamsWithSession() {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if !tx.closes {
		return
	}
	for _, t := range timersAfter(tx.over.base, slices.Concat(tx.over.timers, tx.timers)) {
		if r := t.GetState().GetStream(); r != nil && r.GetEnd() == nil {
			tx.markClosed(t, endDestroyed)
		}
	}
}

// ReleaseStream deletes the messages that wait for a stream's client. If the stream is open, it closes with the given
// end. The record is removed if the close hook has run (B3).
func (tx *Tx) ReleaseStream(id string, end *wire.StreamEnd) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	t := tx.findStream(id)
	if t == nil {
		return
	}
	tx.deleteStreamList(t, end)
	change := tx.editStream(t)
	change.State.Stream.Released = true
	if change.State.Stream.HookRan {
		change.Cancel, change.State, change.Payload = true, nil, nil
	}
}

// ShedStream is like ReleaseStream, but keeps the record for a client that has yet to learn of the end.
func (tx *Tx) ShedStream(id string, end *wire.StreamEnd) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if t := tx.findStream(id); t != nil {
		tx.deleteStreamList(t, end)
	}
}

// deleteStreamList deletes a stream's list, and closes the stream with the given end if it is open. tx.mu is held.
func (tx *Tx) deleteStreamList(t *wire.Timer, end *wire.StreamEnd) {
	if t.GetState().GetStream().GetEnd() == nil {
		tx.markClosed(t, end)
	}
	tx.over.drafts.remove(tx.over.base, wire.StreamList(t.GetId().GetKey()))
}

// ParkStream keeps a stream whose close hook has run for wire.StreamRetention.
func (tx *Tx) ParkStream(id string) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if t := tx.findStream(id); t != nil {
		change := tx.editStream(t)
		change.DueUs = 0
		change.AfterUs = microseconds(wire.StreamRetention)
		change.State.Stream.Parked = true
	}
}

// IsOfClosedStream reports whether a collection is the list of a stream that has closed. v must be the view of a query.
func (v *View) IsOfClosedStream(l *wire.Collection) bool {
	for t := range v.state.Timers() {
		if t.GetState().GetStream().GetEnd() != nil && wire.StreamList(t.GetId().GetKey()) == l.GetName() {
			return true
		}
	}
	return false
}

// AfterCloseHook returns the change of a stream's timer that goes with the Write of its close hook. It returns nil if
// the timer is to be removed, because the stream's client is released.
func AfterCloseHook(t *wire.Timer) *wire.TimerChange {
	record := proto.CloneOf(t.GetState().GetStream())
	if record.GetReleased() {
		return nil
	}
	record.HookRan = true
	return &wire.TimerChange{Id: t.GetId(), DueUs: state.DueAlwaysUS, State: &wire.TimerState{Stream: record}}
}

// markClosed records the end of an open stream. tx.mu is held.
func (tx *Tx) markClosed(t *wire.Timer, end *wire.StreamEnd) {
	record := tx.editStream(t).State.Stream
	record.Sent = tx.streamList(t.GetId().GetKey()).GetLast() - record.Continued
	record.End = proto.CloneOf(end)
	record.End.Message = wire.Clip(end.GetMessage(), wire.StreamEndTextBytesMax)
}

// editStream returns this transaction's change of a stream's timer, for the caller to modify. The change has the data
// instead of keep_payload, which would miss an earlier change of the same batch. tx.mu is held.
func (tx *Tx) editStream(t *wire.Timer) *wire.TimerChange {
	for _, c := range slices.Backward(tx.timers) {
		if c.GetId().Equal(t.GetId()) {
			return c
		}
	}
	c := &wire.TimerChange{Id: t.GetId(), DueUs: t.GetDueUs(), Payload: t.GetPayload(), State: proto.CloneOf(t.GetState())}
	tx.timers = append(tx.timers, c)
	return c
}

// streamList describes a stream's list, or returns nil if nothing was sent. tx.mu is held.
func (tx *Tx) streamList(id string) *wire.Collection {
	return tx.over.drafts.describe(tx.over.base, wire.StreamList(id))
}

// findOpenStream returns the timer of an open stream, or fails with STREAM_ENDED. tx.mu is held.
func (tx *Tx) findOpenStream(id string) (*wire.Timer, error) {
	if tx.ended {
		return nil, errEnded
	}
	t := tx.findStream(id)
	if t == nil || t.GetState().GetStream().GetEnd() != nil {
		return nil, ErrStreamEnded
	}
	return t, nil
}

// findStream returns a stream's timer with all uncommitted changes, or nil. tx.mu is held.
func (tx *Tx) findStream(id string) *wire.Timer { return tx.over.findStream(id, tx.timers) }

// findStream returns a stream's timer after the changes of the finished handlers and the given changes, or nil.
func (o *Overlay) findStream(id string, own []*wire.TimerChange) *wire.Timer {
	for _, changes := range [...][]*wire.TimerChange{own, o.timers} {
		for _, c := range slices.Backward(changes) {
			if c.GetId().GetKey() == id && c.GetId().IsStream() {
				return state.TimerAfter(c, nil, 0, 0)
			}
		}
	}
	for t := range o.base.Timers() {
		if t.GetId().GetKey() == id && t.GetId().IsStream() {
			return t
		}
	}
	return nil
}

// streamTimers returns the timers of all streams with all uncommitted changes, in no order. tx.mu is held.
func (tx *Tx) streamTimers() (timers []*wire.Timer) {
	if tx.ended {
		return nil
	}
	var changed map[string]bool
	for _, changes := range [...][]*wire.TimerChange{tx.timers, tx.over.timers} {
		for _, c := range slices.Backward(changes) {
			if !c.GetId().IsStream() || changed[c.GetId().GetKey()] {
				continue
			}
			if changed == nil {
				changed = map[string]bool{}
			}
			changed[c.GetId().GetKey()] = true
			if t := state.TimerAfter(c, nil, 0, 0); t != nil {
				timers = append(timers, t)
			}
		}
	}
	for t := range tx.over.base.Timers() {
		if t.GetId().IsStream() && !changed[t.GetId().GetKey()] {
			timers = append(timers, t)
		}
	}
	return timers
}
