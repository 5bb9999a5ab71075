package batontest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

func TestDestroyNeedsNoSpace(t *testing.T) {
	bill, destroy := baton.Method[none, none]("bill"), baton.Method[none, none]("destroy")
	for _, limits := range []*wire.SetLimits{{IdentityQuota: &wire.Quota{Bytes: 1}}, {ByteBudget: 1}} {
		record := func(tx *handlers.Tx, key string) error {
			err := tx.Put(key, make([]byte, 4096))
			if err != nil || limits.ByteBudget != 0 { // a message outlives the session, so it must fit the budget
				return err
			}
			return bill.Send(tx, "account", none{})
		}
		newMux := func() *handlers.Mux {
			mux := handlers.NewMux()
			handlers.Handle(mux, bill, func(*handlers.Tx, none) (none, error) { return none{}, nil })
			handlers.Handle(mux, destroy, func(tx *handlers.Tx, _ none) (none, error) {
				return none{}, errors.Join(record(tx, "destroyed"), tx.Destroy())
			})
			handlers.HandleStream(mux, download, handlers.StreamHooks[none, none, []byte]{
				Close: func(tx *handlers.Tx, _ *handlers.Stream[[]byte], _ handlers.StreamEnd) error {
					return record(tx, "closed")
				},
			})
			return mux
		}
		batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
			c.Open("ada", baton.OpenOptions{ID: "account"})
			s := c.Open("ada", baton.OpenOptions{ID: "s"})
			openDownload(t, s)
			c.Log().Commit(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: limits}})
			batontest.Call(s, destroy, none{})
			c.Advance(time.Second)
			c.Log().View(func(st *store.Reader) {
				if st.Header("s") != nil {
					t.Errorf("with the limits %v, the session still exists", limits)
				}
			})
		})
	}
}
