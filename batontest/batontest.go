// Package batontest tests applications without ports, certificates, disks or waiting. It runs the
// real handlers, workers, state machine and client of three nodes over a log in memory, so that
// rollbacks, limits, retries and errors are those of a cluster. A test takes milliseconds:
//
//	func TestReminder(t *testing.T) {
//		batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
//			s := c.Open("ada", baton.OpenOptions{})
//			batontest.Call(s, Remind, "tea")
//			c.CrashOwner(s.ID())
//			c.Advance(time.Hour)
//			if got := batontest.Received(s, Reminders); len(got) != 1 { … }
//		})
//	}
//
// A test runs in a bubble of [testing/synctest]. Time is virtual, also for time.Now, time.Sleep and
// contexts in the application, and passes only while all goroutines wait. So the application must not
// use the real network, for which [HTTPClient] stands in, and its goroutines must end with the test.
package batontest

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memcluster"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// Cluster is the cluster of one test. Use its methods from the test's goroutine: they end the test
// if they fail.
type Cluster struct {
	t      *testing.T
	world  *memcluster.Cluster
	claims map[string]string // by user
}

// Run starts a cluster, calls test, and stops the cluster. It calls newMux whenever a node starts, so
// that a crash loses the memory of that node's Mux. Warnings and errors of the nodes go to the test's
// output.
func Run(t *testing.T, newMux func() *handlers.Mux, test func(t *testing.T, c *Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(newMux, t.Output())
		t.Cleanup(w.Close)
		c := &Cluster{t: t, world: w, claims: map[string]string{}}
		for i := range nodeCount {
			c.must("start a node", w.StartNode(i))
		}
		c.Settle()
		test(t, c)
	})
}

func (c *Cluster) must(action string, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatalf("batontest: cannot %s: %v", action, err)
	}
}

// Settle returns when all work is done that needs no time: messages are delivered, hooks and due alarms
// have run, pushes have arrived, and each task has ended or is blocked.
func (c *Cluster) Settle() { synctest.Wait() }

// Advance lets d pass, and settles. Alarms, retries, time limits and timers of the application run at
// their times, and workflows continue when their waits time out. A session expires within a second after
// its TTL. Time in which nothing is due costs nothing.
func (c *Cluster) Advance(d time.Duration) {
	c.world.Clock.OrderBeforeTimers()
	time.Sleep(d)
	c.Settle()
}

// awaitMax is the virtual time after which AwaitTasks gives up.
const awaitMax = 7 * 24 * time.Hour

// AwaitTasks lets time pass until the session has no task, including tasks that result handlers start,
// and settles. It ends the test after a week of virtual time.
//
// It does not wait for a task that is in a wait or a sleep; use [Cluster.Advance] for that. Nor does it wait for a task
// that is held, or whose result is kept; see [Cluster.FailedWork].
func (c *Cluster) AwaitTasks(session string) {
	c.t.Helper()
	late := time.NewTimer(awaitMax)
	defer late.Stop()
	for {
		c.Settle()
		applied := c.world.Log.NextEntry()
		var timers []*wire.Timer
		c.world.Log.View(func(st *state.Reader) { timers = st.Row(session).GetTimers() })
		if !slices.ContainsFunc(timers, isBusyTask) {
			return
		}
		c.world.Clock.OrderBeforeTimers()
		select {
		case <-applied:
		case <-late.C:
			c.t.Fatalf("batontest: session %q still has a task after %v", session, awaitMax)
		}
	}
}

// isBusyTask reports whether a timer has a task that runs, or that will run again after a backoff.
func isBusyTask(t *wire.Timer) bool {
	return t.GetAttempt() != nil || t.GetId().IsTask() && !t.KeepsFailure() && t.GetState().GetWaiting() == ""
}

// Owner settles, and returns the name of the node that owns a session: n1, n2 or n3. It returns "" if
// the session does not exist.
func (c *Cluster) Owner(session string) string {
	c.Settle()
	return c.world.Location(session).GetOwner().GetWorker()
}

// Move moves a session to the next node, as a deploy does, and settles. Its clients follow it, and its
// running tasks stay where they are.
func (c *Cluster) Move(session string) {
	c.t.Helper()
	target := memcluster.NodeName((c.ownerIndex(session) + 1) % nodeCount)
	_, err := c.world.Director.Migrate(
		context.Background(),
		migrate.Request{Session: session, Target: target, Reason: wire.Reason_REASON_USER_REQUESTED},
	)
	c.must("move "+session, err)
	c.Settle()
}

// failoverTime is how long a crashed node stays down. It suffices for the clients to return, and for
// lost tasks to be noticed.
const failoverTime = 500 * time.Millisecond

// CrashOwner kills the node that owns a session, with its running handlers and tasks. The other nodes
// take over all its sessions, and it starts again. That takes half a second of virtual time.
func (c *Cluster) CrashOwner(session string) {
	c.t.Helper()
	i := c.ownerIndex(session)
	c.world.Node(i).Crash()
	c.world.Director.RequestScan()
	c.Advance(failoverTime)
	c.must("restart a node", c.world.StartNode(i))
	c.Settle()
}

func (c *Cluster) ownerIndex(session string) int {
	c.t.Helper()
	i := memcluster.NodeIndex(c.Owner(session))
	if i < 0 {
		c.t.Fatalf("batontest: there is no session %q", session)
	}
	return i
}
