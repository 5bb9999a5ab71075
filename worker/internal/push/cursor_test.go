package push

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// fakeConn is a client of the user ada.
type fakeConn struct{ inFlight []*wire.PushFrame }

func (c *fakeConn) Receives(to string) bool { return to == "" || to == "ada" }

func (c *fakeConn) Send(f *wire.ServerFrame) error {
	c.inFlight = append(c.inFlight, f.GetPush())
	return nil
}

// fullHistory has every push of a session.
type fullHistory []*wire.Push

func (h fullHistory) After(seq uint64, _ int) ([]*wire.Push, bool) { return h[seq:], false }

// However commits and acknowledgements interleave, a listener gets each of its pushes once and in order, none of another
// user's, and never more than a window.
func TestListenerGetsItsPushesInOrder(t *testing.T) {
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		var conn fakeConn
		var history fullHistory
		out := NewOutbox(&wire.SessionRow{PushNext: 1})
		cursor := NewCursor(&conn, &wire.AttachReq{Listen: true})
		next := cursor.Start(&out, history)
		for round := 0; round < 20 || len(conn.inFlight) > 0; round++ {
			for i := random.IntN(2 * wire.OutboxMax); round < 20 && i > 0; i-- {
				to := []string{"", "ada", "bob", "bob"}[random.IntN(4)]
				out.Add(&wire.Write{Pushes: [][]byte{nil}, Recipients: []string{to}})
				out.Resize(uint32(min(out.Last(), wire.OutboxMax)))
				history = append(history, &wire.Push{Seq: out.Last(), Recipient: to})
			}
			for range random.IntN(len(conn.inFlight) + 1) {
				frame := conn.inFlight[0]
				conn.inFlight = conn.inFlight[1:]
				if frame.Seq != next+max(frame.Hidden, 1)-1 {
					t.Fatalf("seed %d: got %v, want push %d", seed, frame, next)
				}
				for ; next <= frame.Seq; next++ {
					if p := history[next-1]; conn.Receives(p.Recipient) != (frame.Hidden == 0) {
						t.Fatalf("seed %d: got %v for %v", seed, frame, p)
					}
				}
			}
			cursor.Acknowledge(&out, next-1)
			cursor.Deliver(&out, history)
			if len(conn.inFlight) > wire.OutboxMax {
				t.Fatalf("seed %d: %d frames are in flight", seed, len(conn.inFlight))
			}
		}
		if next != out.Last()+1 {
			t.Fatalf("seed %d: delivery stopped at push %d of %d", seed, next, out.Last())
		}
	}
}

// laggingHistory is a replica that has none of the pushes yet.
type laggingHistory struct{}

func (laggingHistory) After(uint64, int) ([]*wire.Push, bool) { return nil, true }

// partialHistory has lost all pushes but these.
type partialHistory []*wire.Push

func (h partialHistory) After(seq uint64, _ int) ([]*wire.Push, bool) {
	return slices.DeleteFunc(slices.Clone(h), func(p *wire.Push) bool { return p.Seq <= seq }), false
}

// describeFrames returns the seq of each frame in flight, or the range of the pushes that it hides.
func (c *fakeConn) describeFrames() (frames []string) {
	for _, f := range c.inFlight {
		if f.Hidden > 0 {
			frames = append(frames, fmt.Sprintf("hidden %d-%d", f.Seq-f.Hidden+1, f.Seq))
		} else {
			frames = append(frames, fmt.Sprint(f.Seq))
		}
	}
	return frames
}

// P5: no frame stands for a lost push, so the client notices the gap.
func TestLostPushIsNotHidden(t *testing.T) {
	var conn fakeConn
	history := partialHistory{{Seq: 1, Recipient: "bob"}}
	out := NewOutbox(&wire.SessionRow{PushNext: 5, OutboxPushes: 2, Outbox: []*wire.Push{{Seq: 3, Recipient: "bob"}, {Seq: 4}}})
	cursor := NewCursor(&conn, &wire.AttachReq{Listen: true})
	cursor.Start(&out, history)
	cursor.Deliver(&out, history)
	if got, want := conn.describeFrames(), []string{"hidden 1-1", "hidden 3-3", "4"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// P5: a member that returns sees a gap only if it may have missed a push of its own.
func TestReturningMemberSeesOnlyRealGaps(t *testing.T) {
	out := NewOutbox(&wire.SessionRow{PushNext: 3})
	for name, c := range map[string]struct {
		history partialHistory
		first   uint64
	}{
		"for others": {partialHistory{{Seq: 1, Recipient: "bob"}, {Seq: 2, Recipient: "bob"}}, 1},
		"its own":    {partialHistory{{Seq: 1, Recipient: "ada"}, {Seq: 2, Recipient: "bob"}}, 2},
		"unknown":    {partialHistory{{Seq: 2, Recipient: "bob"}}, 2},
	} {
		cursor := NewCursor(&fakeConn{}, &wire.AttachReq{})
		if first := cursor.Start(&out, c.history); first != c.first {
			t.Errorf("%s: the pushes begin at %d, want %d", name, first, c.first)
		}
	}
}

func TestDeliveryWaitsForALaggingHistory(t *testing.T) {
	var conn fakeConn
	out := NewOutbox(&wire.SessionRow{PushNext: 3, OutboxPushes: 1, Outbox: []*wire.Push{{Seq: 2}}})
	cursor := NewCursor(&conn, &wire.AttachReq{Listen: true})
	if first := cursor.Start(&out, laggingHistory{}); first != 1 {
		t.Errorf("the pushes begin at %d", first)
	}
	if lags := cursor.Deliver(&out, laggingHistory{}); !lags || len(conn.inFlight) > 0 {
		t.Fatalf("Deliver reports %v, and has sent %q", lags, conn.describeFrames())
	}
	cursor.Deliver(&out, fullHistory{{Seq: 1}, {Seq: 2}})
	if got, want := conn.describeFrames(), []string{"1", "2"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
