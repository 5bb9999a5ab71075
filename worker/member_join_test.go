package worker

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/room"
)

// signalLog relays the signal "cursor", and records the payloads of all others.
type signalLog struct {
	noSignalHandlers
	mu      sync.Mutex
	handled []string
}

func (*signalLog) Route(_, name string, _ []byte) (room.Route, error) {
	if name == "cursor" {
		return room.ToMembers, nil
	}
	return room.ToNode, nil
}

func (l *signalLog) Handle(_ *room.Room, s *wire.Signal) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.handled = append(l.handled, string(s.GetPayload()))
}

func (c *client) sendSignal(name, payload string) {
	c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Signal{Signal: &wire.Signal{Name: name, Payload: []byte(payload)}}})
}

// takeSignals returns the payloads of the signals and presence values that have arrived, sorted and without repeats.
func (c *client) takeSignals() (payloads []string) {
	for len(c.link.out) > 0 {
		for _, s := range c.next().GetSignals().GetSignals() {
			payloads = append(payloads, string(s.GetPayload()))
		}
	}
	slices.Sort(payloads)
	return slices.Compact(payloads)
}

// P7: a client that attaches while the app is away reaches nobody with signals until the app has accepted it.
func TestSignalsWaitForTheJoinHookOfAnAppThatIsAway(t *testing.T) {
	for name, c := range map[string]struct {
		returns handler.AppHooks
		refusal error
	}{
		"accepted": {returns: handler.AppHooks{Join: true}},
		"refused":  {returns: handler.AppHooks{Join: true}, refusal: errors.New("no seat")},
		"no hook":  {},
	} {
		t.Run(name, inBubble(func(t *testing.T) {
			var refusal error
			w := newWorldWith(t, func(a *testApp) {
				a.onHook = func(*handler.Tx) error { return refusal }
				a.setApps(c.returns)
			}, "a")
			signals := &signalLog{}
			w.workers["a"].rooms.Handlers = signals
			member := w.open("a", "room", true)
			member.send(&wire.ClientFrame{Kind: &wire.ClientFrame_SignalsWanted{SignalsWanted: &wire.SignalsWanted{}}})
			want := func(members int, handled, relayed []string) {
				t.Helper()
				w.clock.run(2 * time.Second)
				if got := w.workers["a"].OccupiedRooms()[0].Members(); len(got) != members {
					t.Errorf("the room has the members %v, want %d", got, members)
				}
				if !slices.Equal(signals.handled, handled) {
					t.Errorf("the handler has got %q, want %q", signals.handled, handled)
				}
				if got := member.takeSignals(); !slices.Equal(got, relayed) {
					t.Errorf("the member has got %q, want %q", got, relayed)
				}
			}
			want(1, nil, nil)

			w.mux.setApps(handler.AppHooks{Away: true})
			newcomer := w.newClient("room", member.secret)
			newcomer.attach("a", true)
			newcomer.attached()
			newcomer.sendSignal("", "presence")
			newcomer.sendSignal("cursor", "early cursor")
			newcomer.sendSignal("fire", "early shot")
			member.sendSignal("fire", "member's shot")
			want(1, []string{"member's shot"}, nil)

			refusal = c.refusal
			w.mux.setApps(c.returns)
			w.clock.run(2 * time.Second)
			if c.refusal != nil {
				newcomer.bye(wire.Code_PERMISSION_DENIED)
				want(1, []string{"member's shot"}, nil)
				return
			}
			newcomer.sendSignal("cursor", "cursor")
			newcomer.sendSignal("fire", "shot")
			want(2, []string{"member's shot", "shot"}, []string{"cursor", "presence"})
		}))
	}
}

// The end of an app's token does not change the version of the apps.
func TestPendingClientIsAdmittedWhenNoAppCanReturn(t *testing.T) {
	inBubble(func(t *testing.T) {
		w := newWorldWith(t, func(a *testApp) { a.setApps(handler.AppHooks{Away: true}) }, "a")
		w.workers["a"].rooms.Handlers = &signalLog{}
		w.open("a", "room", true)
		w.clock.run(2 * time.Second)
		if rooms := w.workers["a"].OccupiedRooms(); len(rooms) != 0 {
			t.Fatal("the client was admitted while the app was away")
		}
		w.mux.apps.Store(&testApps{version: w.mux.Hooks().AppsVersion})
		w.clock.run(appAwayPoll)
		if rooms := w.workers["a"].OccupiedRooms(); len(rooms) != 1 {
			t.Fatal("the client was not admitted")
		}
	})(t)
}

// A client that has only stood by is attached like any other: it gets no frame unless the join hook accepts it.
func TestStandbyWaitsForTheJoinHook(t *testing.T) {
	inBubble(func(t *testing.T) {
		var refusal error
		w := newWorldWith(t, func(a *testApp) {
			a.onHook = func(*handler.Tx) error { return refusal }
			a.setApps(handler.AppHooks{Join: true})
		}, "a", "b")
		member := w.open("a", "room", true)
		refusal = errors.New("no seat")
		newcomer := w.newClient("room", member.secret)
		newcomer.serve("b", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Session: "room", Instance: newcomer.instance, Secret: newcomer.secret, Standby: true, Fresh: true,
		}}})
		newcomer.until("Standing", func(f *wire.ServerFrame) bool { return f.GetStanding() != nil })
		standby := member.standBy("b")
		w.fence("a")
		w.assign("room", "b")
		standby.attached()
		if f := newcomer.next(); f.GetBye().GetCode() != wire.Code_PERMISSION_DENIED {
			t.Errorf("the refused client has got %v", f)
		}
	})(t)
}
