package batontest_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

// T4: after a bad deploy, an alarm that pauses must not overwrite the work of a later one.
func TestAlarmDoesNotOvertakeFailedOnesOfItsName(t *testing.T) {
	set, list := baton.Method[string, none]("set"), baton.Method[none, string]("list")
	var isBroken atomic.Bool
	newMux := func() *handlers.Mux {
		mux, ran := handlers.NewMux(), handlers.Key[string]("ran")
		handlers.Handle(mux, set, func(tx *handlers.Tx, name string) (none, error) { return none{}, tx.SetAlarm(name, time.Now(), nil) })
		handlers.HandleRead(mux, list, func(v *handlers.View, _ none) (string, error) { return ran.Get(v) })
		mux.OnAlarm(func(tx *handlers.Tx, name string, _ []byte) error {
			if isBroken.Load() || name == "price/poison" {
				return errors.New("a bug")
			}
			_, err := ran.Update(tx, func(all string) string { return strings.TrimSpace(all + " " + name) })
			return err
		})
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		s := c.Open("ada", baton.OpenOptions{TTL: time.Hour})
		isBroken.Store(true)
		for _, name := range []string{"price/b", "price/poison", "other", "price/a"} {
			batontest.Call(s, set, name)
			c.Advance(time.Second)
		}
		c.Advance(10 * time.Minute)
		isBroken.Store(false)
		batontest.Call(s, set, "price/last")
		c.Advance(time.Second)
		want(t, "the alarms", batontest.Query(s, list, none{}), "price/b price/a price/last")
		want(t, "failed work", c.FailedWork(s.ID()), 2)
	})
}
