package sim

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/sleepers"
)

// leavesMemory is a pause after which a session without clients is no longer active.
const leavesMemory = 7 * time.Second

// F2: a follower with a slow disk gets the result of its write long before its replica has that write.
func TestQueryAtAnOwnerWhoseReplicaLags(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		owner := s.followers()[0]
		session := s.openAt("s", owner, time.Hour)
		time.Sleep(time.Second)
		owner.disk.slowDown(200 * time.Millisecond)
		ctx := s.c.within(callTime)
		written, err := session.Call(ctx, "count up", nil)
		rig.Must(s.t, err)
		rig.Must(s.t, session.Detach(ctx))
		time.Sleep(20 * time.Millisecond) // the session leaves memory
		read, err := owner.running().Query(ctx, "s", "count", nil)
		rig.Must(s.t, err)
		if string(read) != string(written.Payload) {
			s.violation("a query has read %q after the write of %s", read, written.Payload)
		}
		owner.disk.slowDown(0)
	})
}

// commandCounter counts the commands in the entries that any node appends, by kind.
type commandCounter struct {
	mu     sync.Mutex
	index  uint64
	byKind map[string]int
}

func (c *commandCounter) add(_ raft.LogStore, entries []*raft.Log) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range entries {
		if l.Index <= c.index || l.Type != raft.LogCommand {
			continue
		}
		c.index = l.Index
		e, _ := fsm.DecodeEntry(l.Data) // the node stops at an entry that it cannot read
		for _, cmd := range e.GetCommands() {
			_, kind, _ := strings.Cut(fmt.Sprintf("%T", cmd.GetKind()), "_")
			c.byKind[kind]++
		}
	}
}

func (c *commandCounter) take() map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := c.byKind
	c.byKind = map[string]int{}
	return counts
}

// countUp calls a session, as the SDK of a back end does.
func (b backEnd) countUp(m *machine, id string) {
	req := sleepers.Request{Method: http.MethodPost, Path: id + "/calls/count%20up?open", Key: rand.Text()}
	if resp := b.send(b.w.ctx, m, req); resp.Status != http.StatusOK {
		b.w.violation("%s: %v", id, resp)
	}
}

// TestCommandsOfQuietSessions counts what a back end's requests cost the log, if their sessions are new, inactive or asleep.
func TestCommandsOfQuietSessions(t *testing.T) {
	const callers = 63
	commands := commandCounter{byKind: map[string]int{}}
	g := lightLAN
	g.sleepAfter = 3 * leavesMemory
	prepare := func(w *world) {
		for _, m := range w.machines {
			m.disk.check = commands.add
		}
	}
	preparedScene(t, 1, g, prepare, func(s *stage) {
		shop := s.newBackEnd(s.admin)
		nodeOf := func(i int) *machine { return s.machines[i%len(s.machines)] }
		callAll := func(what string, pause time.Duration, kinds ...string) {
			time.Sleep(pause)
			commands.take()
			var calls sync.WaitGroup
			for i := range callers {
				calls.Go(func() { shop.countUp(nodeOf(i), fmt.Sprint("s", i)) })
			}
			calls.Wait()
			got := commands.take()
			s.t.Log(what, got)
			isCheap := got["Claim"]+got["Locate"] == 0 && got["Tick"] <= callers/4 // the leader announces commits with a Tick
			for _, kind := range kinds {
				isCheap = isCheap && got[kind] == callers
			}
			if !isCheap {
				s.violation("%s: %d callers have cost %v, want %v for each", what, callers, got, kinds)
			}
		}
		callAll("create and call", time.Second, "Open", "Write")
		callAll("call after a pause", leavesMemory, "Write")

		time.Sleep(leavesMemory)
		shop.countUp(s.leader(), "other")
		for round := range 3 { // together longer than sleepAfter: queries alone keep the sessions awake
			began := time.Now()
			for i := range callers {
				_, err := nodeOf(i).running().Query(s.c.within(callTime), fmt.Sprint("s", i), "count", nil)
				rig.Must(s.t, err)
			}
			if took := time.Since(began); took > 0 { // any message between nodes takes virtual time
				s.violation("in round %d, the queries at the owners have waited for %v", round, took)
			}
			time.Sleep(2 * leavesMemory)
		}
		callAll("wake and call", 2*g.sleepAfter, "Assign", "Write")
	})
}
