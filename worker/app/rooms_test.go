package app

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/room"
)

// P11: an app that connects is offered a list of rooms, which may be out of date.
func TestClosedRoomDoesNotReplaceANewOne(t *testing.T) {
	runGame(t, func(g *game, a *scriptedApp) {
		g.rooms[0].Close() // offerRooms has listed this room, and then its activation ends
		a.want("cancel")
		next := room.New(&room.Config{Handlers: g, Clock: bubbleClock{began: time.Now()}}, "game:1", 1, 1)
		defer next.Close()
		next.Join(g, wire.Tab{ID: "~1", Identity: "ada"}, true)
		a.want("room")
		token := g.hostings.find("game:1").token.Load()
		g.connectGame() // offerRooms goes on with its old list
		time.Sleep(time.Minute)
		if !g.isHost("game:1", 1, token) {
			g.t.Errorf("the host's calls are refused; hosted rooms: %d", g.Stats().Rooms)
		}
		go func() { _, _ = g.Suspend(g.t.Context(), "game:1") }()
		a.want("stop")
		a.send(`{"type":"result","id":%d}`, a.room)
	})
}

// The goroutine that looks for a room's host may be so late that the room has closed, and has a successor.
func TestHostingsOfASessionDoNotOverlap(t *testing.T) {
	runGame(t, func(g *game, a *scriptedApp) {
		newRoom := func() *room.Room {
			r := room.New(&room.Config{Handlers: g, Clock: bubbleClock{began: time.Now()}}, "game:1", 1, 1)
			r.Join(g, wire.Tab{ID: "~1", Identity: "ada"}, true)
			synctest.Wait()
			return r
		}
		g.rooms[0].Close()
		a.want("cancel")
		var isDelayed atomic.Bool
		goOn := make(chan struct{})
		g.cfg.View = func(f func(*state.Reader)) {
			if isDelayed.CompareAndSwap(false, true) {
				<-goOn
			}
			g.log.View(f)
		}
		newRoom().Close()
		newRoom().Close()
		defer newRoom().Close()
		a.want()
		close(goOn)
		a.want("room", "cancel", "room")
		a.send(`{"type":"leaving"}`)
		a.want("stop")
		if _, err := g.choose("game:1", kindSave, ""); err != nil {
			g.t.Errorf("the host cannot save its memory in a deploy: %v", err)
		}
	})
}
