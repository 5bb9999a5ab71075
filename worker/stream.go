package worker

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/internal/streams"
)

// This file connects a session's actor with its streams.Table. stream_hooks.go builds the Writes of streams.

// piecesRetry is how soon the actor looks again for pieces that the local replica has not applied yet.
const piecesRetry = 5 * time.Millisecond

// Send sends a frame that may have a handler's error; see access_conceal.go. It implements streams.Conn.
func (a *attachment) Send(f *wire.ServerFrame) error {
	a.concealFrame(f)
	return a.link.Send(f)
}

// CountMemory implements streams.Conn.
func (a *attachment) CountMemory(bytes int) { a.link.CountMemory(bytes) }

// updateStreams brings the table of streams to the activation's state. s.mu is held.
func (s *session) updateStreams() {
	c := streams.Committed{Change: s.act.change, Life: s.act.life, Timers: s.act.timers, Collections: s.act.collections}
	s.streams.Update(c, s.w.cfg.Clock.Now())
}

// handleStreamInput handles a client's frame about one of its streams. s.mu is held.
func (s *session) handleStreamInput(att *attachment, in *wire.StreamInput) {
	if att.listens {
		att.link.Bye(wire.Code_NOT_READ_ONLY, "a listener has no streams")
		return
	}
	if att.isDisconnected {
		return
	}
	s.updateStreams()
	if err := s.streams.Receive(att, att.authenticatedTab(), in); err != nil {
		s.disconnectClient(att, wire.AsError(err))
	}
	s.wakeActor()
}

// endSubscriptions ends an attachment's followed queries, and what it gets of its streams. The streams count as absent
// until their tab follows them on another attachment. s.mu is held.
func (s *session) endSubscriptions(att *attachment) {
	att.isDisconnected = true
	att.following.endAll()
	s.streams.Disconnect(att, s.w.cfg.Clock.Now())
}

// sendStreamOutput sends the clients of streams what has been committed for them. s.mu is held.
func (s *session) sendStreamOutput() {
	s.updateStreams()
	if s.streams.Deliver(s.committedPieces) {
		s.wakeAfter(piecesRetry)
	}
}

// trimStreams makes all streams delete the messages that they have delivered, which may be copies of deleted data (P10).
func (w *Worker) trimStreams() {
	for _, s := range w.allSessions() {
		s.mu.Lock()
		if s.act != nil && !s.streams.IsEmpty() {
			s.streams.TrimDelivered()
			s.wakeActor()
		}
		s.mu.Unlock()
	}
}

// committedPieces implements streams.Pieces. New pieces come from the activation's memory, and older ones from the local
// replica. A piece never changes, so it does not matter if the replica is ahead. s.mu is held.
func (s *session) committedPieces(list string, next uint64) iter.Seq[wire.StreamPiece] {
	return func(yield func(wire.StreamPiece) bool) {
		if _, isRecent := s.act.recentItems.get(list, wire.ListKey(next)); !isRecent {
			view := s.w.viewReplica()
			defer view.Close()
			session := view.Session(s.id)
			if session == nil {
				return
			}
			for key, value := range session.Items(list).Keys(wire.ListKey(next)) {
				if wire.ListNumber(key) != next || !yield(append(wire.StreamPiece(nil), value...)) {
					return
				}
				next++
			}
		}
		for {
			value, ok := s.act.recentItems.get(list, wire.ListKey(next))
			if !ok || !yield(value) {
				return
			}
			next++
		}
	}
}

// streamSource is the workSource for the messages of streams, and for the Writes that trim and release them. A
// stream's opening is a call, and its close hook is the work of its timer.
type streamSource struct{}

// streamLane is the key under which the steps of a stream back off. Its messages have their own, so that a message that
// waits does not delay a trim.
type streamLane struct {
	id         string
	ofMessages bool
}

var (
	// noSpaceForItems lists the refusals for which the Writes of streams wait.
	noSpaceForItems = []wire.Code{wire.Code_COLLECTIONS_FULL, wire.Code_QUOTA_EXCEEDED, wire.Code_BUDGET_EXCEEDED}
	// streamMessagePolicy is the policy for the messages of streams. A message waits for a while if space is lacking,
	// which a trim may free. Any other refusal closes its stream.
	streamMessagePolicy = policy{
		noSpaceCodes: append([]wire.Code{wire.Code_INBOX_FULL}, noSpaceForItems...), spaceWait: streams.SpaceWait,
		recordsRefusal: true, pauseMin: 5 * time.Millisecond, pauseMax: 250 * time.Millisecond,
	}
	// streamUpkeepPolicy is the policy for trims and releases, which run until they succeed.
	streamUpkeepPolicy = policy{pauseMin: piecesRetry, pauseMax: 5 * workRetry}
)

func (streamSource) hasWork(s *session) bool {
	s.updateStreams()
	return s.streams.HasWork()
}

func (streamSource) offer(b *batch) {
	s := b.s
	s.sendStreamOutput()
	if s.streams.IsEmpty() {
		return
	}
	if next := s.streams.Expire(s.w.cfg.Clock.Now(), s.w.cfg.LogTime(), s.w.isAfterDelay()); next > 0 {
		s.wakeAfter(next)
	}
	for step := range s.streams.Steps() {
		lane := streamLane{step.Timer.GetKey(), step.Message != nil}
		if !s.isReady(lane) {
			continue
		}
		if r := newStreamRequest(step, lane); !s.delaysMessage(r) && !b.add(r) {
			return
		}
	}
}

// offerUrgent offers the Writes that must come before a request runs again for which makesSpaceFor has reported true.
func (streamSource) offerUrgent(b *batch) {
	b.s.updateStreams()
	for _, step := range b.s.streams.UrgentSteps() {
		b.add(newStreamRequest(step, streamLane{id: step.Timer.GetKey()}))
	}
}

// delaysMessage pauses a stream whose next message would add to an overload, and reports whether it has. The stream's
// client then waits for its window. s.mu is held.
func (s *session) delaysMessage(r *request) bool {
	if r.att == nil {
		return false
	}
	wait, _ := s.w.shedder.check(s.w.demandOf(s.id, r, r.att.grant.Key()))
	if wait > 0 {
		s.pauseFor(r.lane, wait)
		s.wakeAfter(wait)
	}
	return wait > 0
}

// makesSpaceFor lets the streams free what they can if the log has refused a request for lack of space. It reports
// whether a stream's unread messages will be deleted. The request may then run once more. s.mu is held.
func (s *session) makesSpaceFor(r *request, code wire.Code) bool {
	s.updateStreams()
	lacksBytes := code == wire.Code_COLLECTIONS_FULL || code == wire.Code_BUDGET_EXCEEDED // no quota counts the lists
	if (lacksBytes || code == wire.Code_TOO_MANY) && s.streams.ReleaseAbandoned() {
		return true
	}
	if !lacksBytes || r.hasMadeSpace {
		return false
	}
	s.streams.SaveSpace()
	r.hasMadeSpace = s.streams.Shed()
	return r.hasMadeSpace
}

// taskOf returns the task whose report a Write is, or whose timer has caused the Write. Otherwise it returns nil.
func taskOf(w *wire.Write) *wire.TimerID {
	id := cmp.Or(w.GetNode().GetReport().GetTask(), w.GetTimer().GetId())
	if !id.IsTask() || w.GetNode().GetRefused() {
		return nil
	}
	return id
}

// tellStreamsOfCommit lets the streams know that a Write has taken effect. s.mu is held.
func (s *session) tellStreamsOfCommit(w *wire.Write, res *wire.Result) {
	if lists := res.GetSlowStreams(); len(lists) > 0 && s.act != nil {
		s.updateStreams()
		s.streams.ShedLists(lists)
	}
	if task := taskOf(w); task != nil {
		s.streams.NoteTaskCommitted(task)
	}
}

// tellStreamsOfRefusal lets the streams know that the log has refused a Write. The streams of a task that has waited too
// long for space then close with that error. s.mu is held.
func (s *session) tellStreamsOfRefusal(w *wire.Write, code wire.Code) {
	task := taskOf(w)
	if s.act == nil || task == nil || !slices.Contains(noSpaceForItems, code) {
		return
	}
	s.updateStreams()
	refusal := wire.Errorf(code, "%s", handler.RefusalMessage(code))
	if s.streams.NoteTaskRefused(s.act.Timer(task), w, refusal, s.w.cfg.Clock.Now()) {
		s.w.cfg.Logger.Warn("streams close, because their session has no space", "session", s.id, "err", refusal)
	}
}
