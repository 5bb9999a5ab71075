package handlers

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/topic"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/room"
)

// SignalHandler handles a member's signal. Signals skip the log, so it has no transaction, may miss signals, and does not
// pass through the middleware. The signal handlers of a session run one at a time, beside its other handlers.
type SignalHandler func(r *Room, signal baton.Signal)

// HandleSignal registers the handler of the members' signals of one name. A name has 1 to 64 letters, digits, and any of "_.-".
func (m *Mux) HandleSignal(name string, h SignalHandler) {
	topic.MustBeName("signal", name)
	_, exists := m.signals[name]
	mustBeNew(fmt.Sprintf("signal %q", name), exists)
	m.signals[name] = h
}

// RelaySignal makes the node pass the members' signals of one name to the session's other clients. No handler sees them.
// The node refuses signals whose name is not registered.
func (m *Mux) RelaySignal(name string) { m.HandleSignal(name, nil) }

// Room holds the clients that are connected to a session. A handler may keep it, and use it from any goroutine. It sends
// nothing once the session has left the node, or has had no client for a few seconds.
type Room struct{ room *room.Room }

// Session returns the session's id.
func (r *Room) Session() string { return r.room.Session }

// SendSignal sends a signal of up to 32 KiB to all clients of the session, which get it once or never. The caller must not
// modify payload afterwards. SendSignal fails with BAD_REQUEST for an invalid name, or with VALUE_TOO_LARGE.
func (r *Room) SendSignal(name string, payload []byte) error { return r.send("", name, payload) }

// SendSignalTo is [Room.SendSignal] for one member or one tab, by its id.
func (r *Room) SendSignalTo(id, name string, payload []byte) error {
	if err := wire.CheckRecipient(id); err != nil {
		return err
	}
	return r.send(id, name, payload)
}

func (r *Room) send(to, name string, payload []byte) error {
	signal, err := room.NewSignal(to, name, payload)
	if err == nil {
		r.room.Send(signal)
	}
	return err
}

// SendSignal is [Room.SendSignal] after the handler's commit. Unlike a push, the signal is not logged, and may be dropped.
// A handler sends at most 128 signals; further ones fail with TOO_MANY.
func (tx *Tx) SendSignal(name string, payload []byte) error {
	return tx.tx.SendSignal("", name, payload)
}

// SendSignalTo is [Tx.SendSignal] for one member or one tab, by its id.
func (tx *Tx) SendSignalTo(id, name string, payload []byte) error {
	if err := wire.CheckRecipient(id); err != nil {
		return err
	}
	return tx.tx.SendSignal(id, name, payload)
}

// signalHandlers implements room.Handlers. A Mux keeps no memory for rooms, so the hooks for that do nothing.
type signalHandlers struct {
	mux *Mux
	log *slog.Logger
}

func (s signalHandlers) Route(_, name string, _ []byte) (room.Route, error) {
	switch h, ok := s.mux.signals[name]; {
	case h != nil:
		return room.ToNode, nil
	case ok:
		return room.ToMembers, nil
	}
	return room.Refused, nil
}

func (s signalHandlers) Handle(r *room.Room, signal *wire.Signal) {
	defer (&handler.Guard{Log: s.log}).RecoverPanic(signal.Name, new(error))
	from := wire.Tab{ID: signal.Tab, Identity: signal.Identity}
	s.mux.signals[signal.Name](
		&Room{r},
		baton.Signal{
			Name:    signal.Name,
			Payload: signal.Payload,
			From:    baton.Tab{ID: from.ID, Member: from.MemberID(), Identity: from.Identity},
		},
	)
}

func (signalHandlers) Occupied(*room.Room) {}

func (signalHandlers) Suspend(context.Context, string) (resume func(), err error) {
	return func() {}, nil
}

func (signalHandlers) Release(string, uint64, bool) {}
