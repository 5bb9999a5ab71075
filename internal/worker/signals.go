package worker

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/room"
)

// noSignalHandlers is the room.Handlers of an application without any. Its members have only presence.
type noSignalHandlers struct{}

func (noSignalHandlers) Route(string, string, []byte) (room.Route, error) { return room.Refused, nil }
func (noSignalHandlers) Handle(*room.Room, *wire.Signal)                  {}
func (noSignalHandlers) Occupied(*room.Room)                              {}
func (noSignalHandlers) Release(string, uint64, bool)                     {}

func (noSignalHandlers) Suspend(context.Context, string) (func(), error) { return func() {}, nil }

// SignalCounts returns the counts of all rooms.
func (w *Worker) SignalCounts() *room.Counts { return &w.rooms.Counts }

// OccupiedRooms returns the rooms that have members.
func (w *Worker) OccupiedRooms() (rooms []*room.Room) {
	for _, s := range w.allSessions() {
		s.mu.Lock()
		if s.room != nil && s.room.HasMembers() {
			rooms = append(rooms, s.room)
		}
		s.mu.Unlock()
	}
	return rooms
}

// joinRoom adds a client that is served to the activation's room. A listener joins only with its first frame about signals.
// s.mu is held.
func (s *session) joinRoom(att *attachment) {
	if s.room == nil {
		s.room = room.New(&s.w.rooms, s.id, s.act.epoch, s.act.label)
	}
	att.peer = s.room.Join(att.link, wire.Tab{ID: att.tab, Identity: att.grant.GetIdentity()}, !att.listens)
}

// detachGrace is how long the presence of a tab outlasts its detach, so that a tab that returns at once does not blink.
const detachGrace = 500 * time.Millisecond

// leaveRoom ends a client's signals. Its presence ends after grace, unless its tab returns. Only the first call for a client
// counts. It does not wait for the actor. s.mu is held.
func (s *session) leaveRoom(att *attachment, grace time.Duration) {
	if att.peer == nil {
		return
	}
	if !att.listens && s.isHosted() {
		s.keepActive() // the member may return, and the app's memory is valid only for this activation
	}
	att.peer.Leave(grace)
}

// isHosted reports whether an app has the session's room, or one is sought. s.mu is held.
func (s *session) isHosted() bool { return s.room != nil && s.room.IsHosted() }

// isSavingMemory reports whether the last member is gone, and the room's app has yet to stop. s.mu is held.
func (s *session) isSavingMemory() bool { return s.isHosted() && !s.room.HasMembers() }

// closeRoom ends the room of an activation that is no longer served, and lets the apps free their memory of it. why is the
// code that its clients get. s.mu is held.
func (s *session) closeRoom(why wire.Code) {
	if s.room != nil {
		s.room.Close()
		s.room = nil
	}
	if s.act != nil {
		hasEnded := why == wire.Code_SESSION_CLOSED || why == wire.Code_SESSION_EXPIRED || why == wire.Code_UNKNOWN_SESSION
		s.w.rooms.Handlers.Release(s.id, s.act.epoch, hasEnded)
	}
}

// settleRoom tells the room's app which state is committed. s.mu is held, and no batch is under way.
func (s *session) settleRoom() {
	if s.room != nil && s.act != nil {
		s.room.Settle(s.act.label)
	}
}

// sendSignals sends the signals of a handler whose Write has taken effect. s.mu is held.
func (s *session) sendSignals(signals []room.Addressed) {
	if s.room != nil && len(signals) > 0 {
		s.room.Send(signals...)
	}
}

func isAboutSignals(f *wire.ClientFrame) bool {
	return f.GetSignal() != nil || f.GetSignalsWanted() != nil
}

// peerOf returns a client's place in the room. s.mu is held.
func (s *session) peerOf(att *attachment) *room.Peer {
	if att.peer == nil {
		s.joinRoom(att)
	}
	return att.peer
}

// passToRoom handles a frame about signals. It does not need the session's mutex, so it delays no commit.
func passToRoom(p *room.Peer, f *wire.ClientFrame) {
	if signal := f.GetSignal(); signal != nil {
		p.Receive(signal)
	} else {
		p.Want(f.GetSignalsWanted().GetMark())
	}
}
