package app

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/room"
)

// scriptedApp serves the type "game". The test reads and writes its messages.
type scriptedApp struct {
	t    *testing.T
	ws   *websocket.Conn
	got  chan scriptedMessage
	room uint64 // the id of its latest room
}

type scriptedMessage struct {
	Type    string
	ID      uint64
	Stop    bool
	Reason  string
	Signals []roomSignal
}

func (p *testPool) connectGame() *scriptedApp { return p.connectVersion("score") }

// connectVersion connects an app whose only call and only alarm have the given name.
func (p *testPool) connectVersion(name string) *scriptedApp { return p.connectWithState(name, 0) }

// connectWithState is connectVersion for an app with a state version.
func (p *testPool) connectWithState(name string, stateVersion int) *scriptedApp {
	a := &scriptedApp{t: p.t, ws: p.dial(), got: make(chan scriptedMessage, 1000)}
	go func() {
		defer a.ws.CloseNow()
		for {
			var messages []scriptedMessage
			if _, frame, err := a.ws.Read(p.t.Context()); err != nil || json.Unmarshal(frame, &messages) != nil {
				return
			}
			for _, m := range messages {
				a.got <- m
			}
		}
	}()
	a.send(
		`{"type":"hello","types":{"game":{"room":true,"memory":"live","calls":{%q:{}},"alarms":{%[1]q:{}},"signals":{"steer":{}},"state_version":%[2]d}}}`,
		name,
		stateVersion,
	)
	return a
}

func (a *scriptedApp) send(format string, args ...any) {
	_ = a.ws.Write(a.t.Context(), websocket.MessageText, fmt.Appendf(nil, "["+format+"]", args...))
	synctest.Wait()
}

func (a *scriptedApp) signal(value int) {
	a.send(`{"type":"signals","id":%d,"signals":[{"name":"frame","value":%d}]}`, a.room, value)
	time.Sleep(50 * time.Millisecond)
}

// want checks what the app has got, apart from lists of nodes and updates without a signal.
func (a *scriptedApp) want(want ...string) {
	a.t.Helper()
	synctest.Wait()
	var got []string
	for len(a.got) > 0 {
		m := <-a.got
		for _, s := range m.Signals {
			got = append(got, fmt.Sprintf("%s %s", s.From.Identity, s.Value))
		}
		switch {
		case m.Type == "room":
			a.room, got = m.ID, append(got, m.Type)
		case m.Stop:
			got = append(got, "stop")
		case m.Reason == "replaced": // each start of a room sends it to the other apps
		case m.Type != "nodes" && m.Type != "update":
			got = append(got, m.Type)
		}
	}
	if !slices.Equal(got, want) {
		a.t.Fatalf("the app has got %q, want %q", got, want)
	}
}

// game is a room with one member, whose handlers are those of a pool.
type game struct {
	*testPool
	room.Handlers
	player *room.Peer
	frames chan string
}

func (g *game) Occupied(r *room.Room)                          { g.Pool.Occupied(r) }
func (g *game) Release(id string, epoch uint64, hasEnded bool) { g.Pool.Release(id, epoch, hasEnded) }
func (g *game) Suspend(ctx context.Context, id string) (func(), error) {
	return g.Pool.Suspend(ctx, id)
}
func (g *game) Route(session, name string, payload []byte) (room.Route, error) {
	return g.RouteSignal(session, name, payload)
}

func (g *game) Send(f *wire.ServerFrame) error {
	for _, s := range f.GetSignals().GetSignals() {
		if s.Code != wire.Code_OK {
			g.frames <- s.Code.Label()
		} else {
			g.frames <- string(s.Payload)
		}
	}
	return nil
}

func (g *game) wantFrames(want ...string) {
	g.t.Helper()
	synctest.Wait()
	var got []string
	for len(g.frames) > 0 {
		got = append(got, <-g.frames)
	}
	if !slices.Equal(got, want) {
		g.t.Fatalf("the player has got %q, want %q", got, want)
	}
}

type bubbleClock struct {
	env.OSClock
	began time.Time
}

func (c bubbleClock) Now() time.Duration { return time.Since(c.began) }

func runGame(t *testing.T, test func(*game, *scriptedApp)) {
	synctest.Test(t, func(t *testing.T) {
		g := &game{testPool: newTestPool(t), frames: make(chan string, 100)}
		r := room.New(&room.Config{Handlers: g, Clock: bubbleClock{began: time.Now()}}, "game:1", 1, 1)
		defer r.Close()
		g.rooms, g.player = []*room.Room{r}, r.Join(g, wire.Tab{ID: "~1", Identity: "ada"}, true)
		g.player.Want(0)
		first := g.connectGame()
		first.want("room")
		test(g, first)
	})
}

func TestRoomStaysWithItsAppUntilThatHasSaved(t *testing.T) {
	runGame(t, func(g *game, old *scriptedApp) {
		var others []*scriptedApp
		for range 8 {
			others = append(others, g.connectGame())
		}
		old.send(`{"type":"leaving"}`)
		old.want("stop")
		if app, err := g.choose("game:1", kindSave, ""); err != nil || !app.conn.leaving.Load() {
			t.Fatalf("the run that saves goes to another app, or fails with %v", err)
		}
		for _, a := range others {
			a.want()
			_ = a.ws.CloseNow()
		}
		synctest.Wait() // or the room, and the signal, may go to an app that has just closed
		g.player.Receive(&wire.Signal{Name: "steer", Payload: []byte("7")})
		old.send(`{"type":"result","id":%d}`, old.room)
		old.want("drained")
		g.connectGame().want("room", "ada 7")
	})
}

func TestReplacedAppHasNoEffect(t *testing.T) {
	runGame(t, func(g *game, old *scriptedApp) {
		calls := make(chan roomCall, 2)
		g.call = func(ctx context.Context, payload []byte) ([]byte, error) {
			var call roomCall
			_ = json.Unmarshal(payload, &call)
			calls <- call
			return nil, nil
		}
		old.signal(1)
		old.send(`{"type":"call","id":%d,"name":"score"}`, old.room)
		late := <-calls
		if !g.isHost("game:1", 1, late.Token) || g.isHost("game:1", 2, late.Token) {
			t.Error("the token is not valid for exactly its epoch")
		}
		next := g.connectGame()
		old.send(`{"type":"leaving"}`)
		time.Sleep(2 * stopTimeout) // and it ticks on
		next.want("room")
		old.signal(2)
		next.signal(3)
		g.wantFrames("1", "3")
		if g.isHost("game:1", 1, late.Token) || g.Stats().Unsaved != 1 || g.Stats().MemoryLosses[lossSaveFailed] != 1 {
			t.Errorf("the former app's call would run, or its lost memory is not counted: %+v", g.Stats())
		}
	})
}

func TestMoveWaitsForTheSave(t *testing.T) {
	runGame(t, func(g *game, a *scriptedApp) {
		suspended := make(chan func(), 1)
		go func() {
			resume, _ := g.Suspend(g.t.Context(), "game:1")
			suspended <- resume
		}()
		a.want("stop")
		if len(suspended) > 0 {
			t.Fatal("the move has not waited")
		}
		a.send(`{"type":"result","id":%d}`, a.room)
		resume := <-suspended
		time.Sleep(5 * time.Second)
		a.want()
		resume() // the move was aborted
		a.want("room")
		g.player.Leave(0)
		a.want("stop")
	})
}

func TestMembersLearnThatNoAppHasMemoryForTheirRoom(t *testing.T) {
	runGame(t, func(g *game, first *scriptedApp) {
		second := g.connectGame()
		refuse := func(a *scriptedApp) {
			a.send(`{"type":"busy","id":%d}`, a.room)
			time.Sleep(hostRetry)
		}
		refuse(first)
		second.want("room")
		g.wantFrames()
		refuse(second)
		g.wantFrames("no_app")
	})
}
