// The code of docs/guides/live-clients.md.

package guides

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

// The methods and topics, which handlers and clients share.
var (
	Increase = baton.Method[int64, int64]("increase")
	Here     = baton.Method[struct{}, []handlers.Member]("here")
	Draw     = baton.Method[struct{}, struct{}]("draw")

	Added  = baton.Topic[int64]("added")
	Joined = baton.Topic[string]("joined")
	Left   = baton.Topic[string]("left")
	Hand   = baton.Topic[string]("hand")
)

// Follow a query

// FollowTotal is a client that prints the cart's total whenever it has changed.
func FollowTotal(ctx context.Context, session *baton.Session) error {
	for total, err := range Total.Follow(ctx, session, struct{}{}) {
		if err != nil {
			return err
		}
		fmt.Println(total)
	}
	return nil
}

// Pushes

// HandleCounter pushes each change.
func HandleCounter(mux *handlers.Mux) {
	handlers.Handle(mux, Increase, func(tx *handlers.Tx, n int64) (int64, error) {
		if err := Added.Push(tx, n); err != nil {
			return 0, err
		}
		return tx.Incr("count", n)
	})
}

// FollowCounter is a client. After a gap, reload must query the session again.
func FollowCounter(ctx context.Context, session *baton.Session, reload func()) error {
	for push, err := range session.Pushes(ctx) {
		if _, ok := errors.AsType[*baton.GapError](err); ok {
			reload()
			continue
		}
		if err != nil {
			return err
		}
		if n, ok, err := Added.Decode(push); ok && err == nil {
			fmt.Println("added", n)
		}
	}
	return nil
}

// Members

// HandleMembers tells all clients who comes and goes.
func HandleMembers(mux *handlers.Mux) {
	mux.OnJoin(func(tx *handlers.Tx, m handlers.Member) error { return Joined.Push(tx, m.Identity) })
	mux.OnLeave(func(tx *handlers.Tx, m handlers.Member) error { return Left.Push(tx, m.Identity) })
	handlers.HandleRead(mux, Here, func(v *handlers.View, _ struct{}) ([]handlers.Member, error) {
		return v.Members(), nil
	})
}

// Private pushes

// HandleDraw shows a card only to the member who has drawn it.
func HandleDraw(mux *handlers.Mux, drawCard func() string) {
	handlers.Handle(mux, Draw, func(tx *handlers.Tx, _ struct{}) (struct{}, error) {
		caller, ok := tx.Member()
		if !ok {
			return struct{}{}, baton.AppError("no_player", "")
		}
		return struct{}{}, Hand.Push(tx.To(caller.ID), drawCard()) // or tx.To(caller.Tab)
	})
}

// Signals and presence

// SharePosition is a client that sets its presence, and draws that of the others.
func SharePosition(session *baton.Session, draw func([]baton.Presence)) error {
	session.OnPresence(draw)
	return session.SetPresence([]byte(`{"x":1,"y":2}`))
}

// HandleSignals relays one signal to the other clients, and answers another.
func HandleSignals(mux *handlers.Mux) {
	mux.RelaySignal("reaction")
	mux.HandleSignal("ping", func(r *handlers.Room, s baton.Signal) {
		r.SendSignalTo(s.From.ID, "pong", s.Payload)
	})
}

// React is a client that prints signals, and sends one.
func React(session *baton.Session) error {
	session.OnSignal(func(s baton.Signal) { fmt.Println(s.From.Identity, s.Name, string(s.Payload)) })
	return session.SendSignal("reaction", []byte(`"🎉"`))
}
