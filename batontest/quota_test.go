package batontest_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// A guest's call sets an alarm, which starts a task, whose result sends a message, whose handler stores an item.
func TestWorkPassesItsUserOn(t *testing.T) {
	begin := baton.Method[none, none]("begin")
	newMux := func() *handlers.Mux {
		mux := handlers.NewMux()
		handlers.Handle(mux, begin, func(tx *handlers.Tx, _ none) (none, error) {
			return none{}, tx.SetAlarm("start", time.Now().Add(time.Minute), nil)
		})
		work := func(*handlers.TaskCtx, none) (none, error) { return none{}, nil }
		task := handlers.Task(mux, "work", work, func(tx *handlers.Tx, _ none, _ error) error {
			return storeItem.Send(tx, "archive", none{})
		})
		mux.OnAlarm(func(tx *handlers.Tx, _ string, _ []byte) error { return task.Start(tx, none{}) })
		handlers.Handle(mux, storeItem, func(tx *handlers.Tx, _ none) (none, error) {
			return none{}, tx.Put("item", make([]byte, 10_000))
		})
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		c.Open("bob", baton.OpenOptions{ID: "archive"})
		batontest.Call(c.Join("eve", c.Open("ada", baton.OpenOptions{Shared: true})), begin, none{})
		c.RestartNodes()
		c.AdvanceWithPolls(2 * time.Minute)
		c.Log().View(func(st *state.Reader) {
			if got := st.SessionsOfUser("eve", "", 10); len(got) != 1 || got[0].ID != "archive" || got[0].Bytes < 10_000 {
				t.Errorf("these sessions count for Eve: %v", got)
			}
		})
	})
}

func TestReaderWithTooManyUnreadBytesLosesAStream(t *testing.T) {
	for _, name := range []string{"ada", "guest"} {
		batontest.Run(t, newDownloadMux, func(t *testing.T, c *batontest.Cluster) {
			limits := &wire.SetLimits{IdentityQuota: &wire.Quota{Bytes: 1 << 20}}
			c.Log().Commit(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: limits}})
			for i := range 4 { // the least limit has space for three
				ada := c.Open("ada", baton.OpenOptions{Shared: true})
				reader := c.Join(name, ada)
				openDownload(t, reader)
				reader.Drop()
				batontest.Call(ada, sendUnread, none{})
				wantUnread(t, c, ada, i < 3)
			}
		})
	}
}

func TestSessionsOfOneUserTakeTurnsWithMessages(t *testing.T) {
	const letters = 200
	post, receive := baton.Method[none, none]("post"), baton.Method[none, none]("receive")
	var begun atomic.Int64
	newMux := func() *handlers.Mux {
		mux := handlers.NewMux()
		handlers.Handle(mux, post, func(tx *handlers.Tx, _ none) (_ none, err error) {
			for i := 0; i < letters && err == nil; i++ {
				err = receive.Send(tx.Opening(handlers.NewSession{}), fmt.Sprint("inbox", i), none{})
			}
			return none{}, err
		})
		handlers.Handle(mux, receive, func(*handlers.Tx, none) (none, error) {
			begun.Add(1)
			time.Sleep(5 * time.Second)
			return none{}, nil
		})
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		batontest.Call(c.Open("eve", baton.OpenOptions{}), post, none{})
		c.AdvanceWithPolls(3 * time.Second)
		if n := begun.Load(); n == 0 || n > letters/2 {
			t.Errorf("%d handlers run at once", n)
		}
		c.AdvanceWithPolls(time.Minute)
		if n := begun.Load(); n != letters {
			t.Errorf("%d handlers have run, want %d", n, letters)
		}
	})
}

func TestAlarmsInManyRoomsShareTheQuotaOfTheirUser(t *testing.T) {
	const quota = 50_000
	remind := baton.Method[none, none]("remind")
	newMux := func() *handlers.Mux {
		mux := handlers.NewMux()
		set := func(tx *handlers.Tx) error { return tx.SetAlarm("remind", time.Now().Add(time.Second), nil) }
		handlers.Handle(mux, remind, func(tx *handlers.Tx, _ none) (none, error) { return none{}, set(tx) })
		mux.OnAlarm(func(tx *handlers.Tx, _ string, _ []byte) error {
			if err := tx.Put(time.Now().String(), make([]byte, 5000)); err != nil {
				return err
			}
			return set(tx)
		})
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		c.Log().Commit(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{IdentityQuota: &wire.Quota{Bytes: quota}}}})
		for i := range 4 {
			batontest.Call(c.Join("eve", c.Open(fmt.Sprint("host", i), baton.OpenOptions{Shared: true})), remind, none{})
		}
		c.Advance(30 * time.Second)
		c.Log().View(func(st *state.Reader) {
			if used := st.RowBytes(); used > 3*quota {
				t.Errorf("the rooms have %d bytes", used)
			}
		})
		if got := c.QuotaWaits(); !strings.Contains(got, `"eve"`) {
			t.Errorf("the nodes report %q", got)
		}
	})
}
