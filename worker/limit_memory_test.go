package worker

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

const testPoolBytes = 1 << 20

// boundMemory gives worker a a pool of testPoolBytes for its sessions without clients.
func (w *world) boundMemory() *connlimit.Budget {
	synctest.Wait()
	b := connlimit.NewBudget(connlimit.Config{
		Sessions: connlimit.Limits{Bytes: testPoolBytes},
		Clock:    w.clock,
		Log:      slog.New(slog.DiscardHandler),
	})
	w.workers["a"].cfg.Memory = b
	return b
}

// fillPool adds the sessions of light users until the pool has no more space, or they hold the given bytes.
func fillPool(b *connlimit.Budget, bytes int) (release func()) {
	const each = 4 << 10
	var holdings []*connlimit.Holding
	for i := range bytes / each {
		holdings = append(holdings, b.AddSession(wire.UserKey(fmt.Sprint(i)), each, func() {}))
	}
	return func() {
		for _, h := range holdings {
			h.Release()
		}
	}
}

func TestClientsShareTheirSessionsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 200_000
		w := newWorld(t, "a")
		b := w.boundMemory()
		expect := func(c *client, want int64) {
			t.Helper()
			synctest.Wait()
			if got := c.link.memory.Load(); got < want || got > want+want/8 {
				t.Errorf("a client counts %d bytes, want about %d", got, want)
			}
		}
		c := w.open("a", "s", false)
		c.ok(c.write("put", "k="+strings.Repeat("x", size)), "k")
		expect(c, 2*size)
		reader := w.listen(c)
		reader.attached()
		expect(c, size)
		expect(reader, size)
		c.hangUp()
		expect(c, 0)
		expect(reader, 2*size)
		reader.hangUp()
		w.pauseUse()
		if held := b.SessionStats().Bytes; held != 0 {
			t.Errorf("%d bytes are left", held)
		}
	})
}

func TestQueriesKeepNothingActiveWhileMemoryIsScarce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newQuietWorld(t)
		fillPool(w.boundMemory(), testPoolBytes/4*3)
		w.expectAtA(wire.Code_OK, "1")
		synctest.Wait()
		if w.workers["a"].Sessions() != 0 {
			t.Error("the session has stayed in memory")
		}
	})
}

func TestOnlyUsersAreRefusedForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newQuietWorld(t)
		fillPool(w.boundMemory(), testPoolBytes)
		call, query := increments(1), queryOfN()
		call.Calls[0].Caller = &wire.ExternalCaller{Credential: "eve"}
		query.Query.Caller = call.Calls[0].Caller
		wantOutcomes(t, <-w.sendFromNode("b", "a", call), wire.Code_OVERLOADED)
		wantOutcomes(t, <-w.sendFromNode("b", "a", query), wire.Code_OVERLOADED)
		wantOutcomes(t, <-w.sendFromNode("b", "a", increments(1)), wire.Code_OK, "2")
		synctest.Wait()
		if w.workers["a"].Sessions() != 0 {
			t.Error("the session has stayed in memory")
		}
	})
}

func TestHeavySessionGivesWayAndItsAlarmWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newAlarmWorld(t, "a")
		b := w.boundMemory()
		c := w.open("a", "s", false)
		c.ok(c.write("put", "k="+strings.Repeat("x", 200_000)), "k")
		c.ok(c.write("alarm", "soon 900ms"), "")
		c.hangUp()
		synctest.Wait()
		if b.SessionStats().Bytes == 0 {
			t.Fatal("a session that waits for its alarm counts nothing")
		}
		release := fillPool(b, testPoolBytes)
		w.run(5 * time.Second)
		w.want()
		if w.workers["a"].Sessions() != 0 {
			t.Error("the session has stayed in memory")
		}
		release()
		w.run(3 * time.Second)
		w.want("soon")
	})
}
