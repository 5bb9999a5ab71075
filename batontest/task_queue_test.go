package batontest_test

import (
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

var (
	startNaps = baton.Method[int, none]("startNaps")
	cancelNap = baton.Method[none, bool]("cancelNap")
)

// naps is an application whose tasks sleep for nearly their whole timeout, and have one attempt. Each start also sets an alarm.
type naps struct{ running, done, alarms atomic.Int32 }

const napTime = 30 * time.Second

func (n *naps) run(t *handlers.TaskCtx, _ none) (none, error) {
	n.running.Add(1)
	defer n.running.Add(-1)
	select {
	case <-time.After(napTime):
	case <-t.Done():
	}
	return none{}, nil
}

func (n *naps) newMux() *handlers.Mux {
	mux := handlers.NewMux()
	nap := handlers.Task(mux, "nap", n.run, func(_ *handlers.Tx, _ none, err error) error {
		if err == nil {
			n.done.Add(1)
		}
		return nil
	}, handlers.TaskAttempts(1), handlers.TaskTimeout(napTime+time.Second))
	mux.OnAlarm(func(*handlers.Tx, string, []byte) error {
		n.alarms.Add(1)
		return nil
	})
	handlers.Handle(mux, startNaps, func(tx *handlers.Tx, count int) (none, error) {
		err := tx.SetAlarm("ring", time.Now().Add(napTime/2), nil)
		for i := range count {
			err = errors.Join(err, nap.WithKey(strconv.Itoa(i)).Start(tx, none{}))
		}
		return none{}, err
	})
	handlers.Handle(mux, cancelNap, func(tx *handlers.Tx, _ none) (bool, error) { return nap.WithKey("0").Cancel(tx), nil })
	return mux
}

func TestTasksWaitTheirTurn(t *testing.T) {
	const sessions, each = 80, 20 // more than one user may run on three nodes
	var n naps
	batontest.Run(t, n.newMux, func(t *testing.T, c *batontest.Cluster) {
		start := func(user string, count int) string {
			s := c.Open(user, baton.OpenOptions{TTL: time.Hour})
			batontest.Call(s, startNaps, count)
			s.Leave()
			c.Settle()
			return s.ID()
		}
		var last string
		for range sessions {
			last = start("eve", each)
		}
		ofEve := n.running.Load()
		want(t, "some tasks wait", ofEve < sessions*each, true)
		start("ada", 1)
		want(t, "tasks with the newcomer's", n.running.Load(), ofEve+1)

		c.AdvanceWithPolls(napTime / 3)
		want(t, "active sessions", c.CountActiveSessions(), 0)
		c.AdvanceWithPolls(napTime / 3)
		want(t, "alarms beside waiting tasks", n.alarms.Load(), sessions+1)

		c.Move(last)
		c.Advance(4 * napTime)
		want(t, "tasks that have succeeded", n.done.Load(), sessions*each+1)
	})
}

func TestIdleTaskLearnsOfItsEnd(t *testing.T) {
	var n naps
	batontest.Run(t, n.newMux, func(t *testing.T, c *batontest.Cluster) {
		s := c.Open("ada", baton.OpenOptions{})
		batontest.Call(s, startNaps, 2)
		c.Advance(time.Second)
		c.Move(s.ID())
		c.Advance(time.Second)
		batontest.Call(s, cancelNap, none{})
		c.Advance(time.Second)
		want(t, "tasks after the cancellation", n.running.Load(), 1)
		want(t, "error of the close", c.Backend().CloseSession(t.Context(), s.ID()), nil)
		c.Advance(time.Second)
		want(t, "tasks after the close", n.running.Load(), 0)
	})
}
