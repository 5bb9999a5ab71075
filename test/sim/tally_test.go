package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// A tally is a session that several callers increment, and whose writes are often refused. Each call also adds a pad, or
// deletes all pads, and the quota has room for only one.
const (
	padBytes, padKeys = 4 << 10, 4
	tallyQuota        = 2*padBytes + wire.SessionBytesFixed
	// tallyRecent is how many of its last calls a tally remembers.
	tallyRecent = 24
	// A slow call takes longer than a batch may, so the calls before it commit without it.
	slowCallTime = 40 * time.Millisecond
	burstCalls   = 5
)

type tallyCall struct {
	ID        int
	Pad, Slow bool
	Pushes    int
}

type tallyState struct {
	Count  int
	Recent []int // ids of calls
}

func handleTally(tx *handlers.Tx, input []byte) ([]byte, error) {
	var call tallyCall
	var state tallyState
	if err := json.Unmarshal(input, &call); err != nil {
		return nil, err
	}
	if stored, ok := tx.Get("tally"); ok {
		if err := json.Unmarshal(stored, &state); err != nil {
			return nil, err
		}
	}
	if call.Slow {
		time.Sleep(slowCallTime)
	}
	state.Count++
	state.Recent = append(state.Recent[max(0, len(state.Recent)-tallyRecent):], call.ID)
	reply, err := json.Marshal(state)
	if err == nil {
		err = tx.Put("tally", reply)
	}
	if call.Pad && err == nil {
		err = tx.Put(fmt.Sprint("pad", call.ID%padKeys), make([]byte, padBytes))
	}
	for i := 0; i < padKeys && !call.Pad; i++ {
		tx.Delete(fmt.Sprint("pad", i))
	}
	for i := 0; i < call.Pushes && err == nil; i++ {
		err = tx.Push(nil)
	}
	return reply, err
}

// tally checks the replies of one such session.
type tally struct {
	w  *world
	id string

	mu      sync.Mutex
	calls   int
	highest int               // of the acknowledged counts
	callAt  map[int]int       // by count
	countOf map[int]int       // by call
	refused map[int]wire.Code // by call
}

// loadTallies starts a room with a member at each client, and a private session whose outbox is often full. A node's
// application calls both. It returns their ids.
func (w *world) loadTallies(a *admin.Client) (ids []string) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	_, err := a.SetLimits(ctx, admin.LimitsChange{Identity: &admin.Quota{Bytes: tallyQuota}})
	rig.Must(w.t, err)
	for _, o := range []server.SessionOptions{{ID: "tally-room", Identity: "host", Shared: true, TTL: time.Hour}, {ID: "tally-private", TTL: time.Hour}} {
		_, secret, err := w.machines[0].running().OpenSession(ctx, o)
		rig.Must(w.t, err)
		t := &tally{w: w, id: o.ID, callAt: map[int]int{}, countOf: map[int]int{}, refused: map[int]wire.Code{}}
		for _, c := range w.clients {
			s, err := c.c.Resume(ctx, o.ID, secret)
			rig.Must(w.t, err)
			s.OnPush(func(baton.Push) {})
			call := func(ctx context.Context, _ *rand.Rand, input []byte) ([]byte, error) {
				reply, err := s.Call(ctx, "tally", input)
				return reply.Payload, err
			}
			if !o.Shared {
				t.drive(c, 4*time.Second, wire.OutboxMax*2/3, call)
				t.drive(c, 4*time.Second, wire.OutboxMax*2/3, call)
				break
			}
			t.drive(c, 600*time.Millisecond, 0, call)
			t.driveBursts(c, 40*time.Second, call)
		}
		t.drive(w.clients[0], 2*time.Second, 0, t.callFromNode)
		t.driveBursts(w.clients[0], 8*time.Second, t.callFromNode)
		ids = append(ids, o.ID)
	}
	return ids
}

func (t *tally) callFromNode(ctx context.Context, rng *rand.Rand, input []byte) ([]byte, error) {
	node := t.w.machines[rng.IntN(len(t.w.machines))].running()
	if node == nil {
		return nil, errPower
	}
	return node.Call(ctx, t.id, "tally", input)
}

type tallyCaller func(context.Context, *rand.Rand, []byte) ([]byte, error)

// drive calls the tally until the client stops.
func (t *tally) drive(c *client, pause time.Duration, pushes int, call tallyCaller) {
	c.run(func(rng *rand.Rand) {
		for c.pause(rng, pause) {
			t.callOnce(c, rng, tallyCall{Pad: rng.IntN(2) == 0, Pushes: pushes}, call)
		}
	})
}

// driveBursts is drive for several calls at once, of which some are slow. They go through the same node.
func (t *tally) driveBursts(c *client, pause time.Duration, call tallyCaller) {
	c.run(func(rng *rand.Rand) {
		for c.pause(rng, pause) {
			var burst sync.WaitGroup
			seed := rng.Uint64()
			for range burstCalls {
				input := tallyCall{Pad: rng.IntN(2) == 0, Slow: rng.IntN(2) == 0}
				burst.Go(func() { t.callOnce(c, rand.New(rand.NewPCG(seed, 0)), input, call) })
			}
			burst.Wait()
		}
	})
}

func (t *tally) callOnce(c *client, rng *rand.Rand, input tallyCall, call tallyCaller) {
	var floor int
	input.ID, floor = t.issue()
	payload, _ := json.Marshal(input)
	ctx, cancel := context.WithTimeout(c.ctx, callTime)
	defer cancel()
	reply, err := call(ctx, rng, padded(payload, rng))
	t.record(input.ID, floor, reply, err)
}

// padded makes half of the inputs large enough for the fault late-copies, which then also meets calls between nodes.
func padded(input []byte, rng *rand.Rand) []byte {
	return append(input, slices.Repeat([]byte{' '}, rng.IntN(2)*lateBytesMin)...)
}

// issue returns the id of a new call, and the count that it must exceed.
func (t *tally) issue() (id, floor int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.calls++
	return t.calls, t.highest
}

// record checks that each count belongs to one call for ever, that no call counts twice, and that no refused call counts.
func (t *tally) record(id, floor int, reply []byte, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch code := wire.CodeOf(err); code {
	case wire.Code_QUOTA_EXCEEDED, wire.Code_BUDGET_EXCEEDED, wire.Code_OUTBOX_FULL:
		t.w.count("refused-" + code.Label())
		t.refused[id] = code
		t.checkRefusal(id)
	case wire.Code_OK:
		var state tallyState
		if json.Unmarshal(reply, &state) != nil || state.Count <= floor {
			t.w.violation("%s: an acknowledged write is lost: call %d returned %s after the count %d", t.id, id, reply, floor)
		}
		t.highest = max(t.highest, state.Count)
		for i, call := range state.Recent {
			t.recordCount(call, state.Count-len(state.Recent)+1+i)
		}
	}
}

func (t *tally) recordCount(call, count int) {
	if other := t.callAt[count]; other != 0 && other != call {
		t.w.violation(
			"%s: an acknowledged write is lost: the count %d was that of call %d, and is now that of call %d",
			t.id,
			count,
			other,
			call,
		)
	}
	if other := t.countOf[call]; other != 0 && other != count {
		t.w.violation("%s: call %d has the counts %d and %d", t.id, call, other, count)
	}
	t.callAt[count], t.countOf[call] = call, count
	t.checkRefusal(call)
}

func (t *tally) checkRefusal(call int) {
	if code, refused := t.refused[call]; refused && t.countOf[call] != 0 {
		t.w.violation("%s: call %d was refused with %s, and took effect", t.id, call, code.Label())
		delete(t.refused, call)
	}
}
