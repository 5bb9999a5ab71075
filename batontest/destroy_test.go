package batontest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

func TestDestroyNeedsNoSpace(t *testing.T) {
	bill, destroy := baton.Method[none, none]("bill"), baton.Method[none, none]("destroy")
	for _, limits := range []*wire.SetLimits{{IdentityQuota: &wire.Quota{Bytes: 1}}, {DiskBudget: 1}} {
		record := func(tx *handlers.Tx, key string) error {
			return errors.Join(tx.Put(key, make([]byte, 4096)), bill.Send(tx, "account", none{}))
		}
		newMux := func() *handlers.Mux {
			mux := handlers.NewMux()
			handlers.Handle(mux, bill, func(tx *handlers.Tx, _ none) (none, error) {
				_, err := tx.Incr("bills", 1)
				return none{}, err
			})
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
			_, _, err := c.Backend().OpenSession(t.Context(), server.SessionOptions{ID: "account"})
			rig.Must(t, err)
			s := c.Open("ada", baton.OpenOptions{ID: "s"})
			openDownload(t, s)
			c.Log().Commit(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: limits}})
			batontest.Call(s, destroy, none{})
			c.Advance(time.Second)
			c.Log().View(func(st *state.Reader) {
				if st.Header("s") != nil {
					t.Errorf("with the limits %v, the session still exists", limits)
				}
			})
			c.Log().Commit(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{DiskBudget: 1 << 30}}})
			c.AdvanceWithPolls(time.Minute)
			c.Log().View(func(st *state.Reader) {
				if keys := st.Row("account").GetState(); len(keys) != 1 || string(keys[0].GetValue()) != "2" {
					t.Errorf("with the limits %v, the account has %v, want two bills", limits, keys)
				}
			})
		})
	}
}
