package batontest_test

import (
	"errors"
	"sync"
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

// Each hook sends more than its session's end frees.
func TestHooksOutlastAFullCluster(t *testing.T) {
	archive := baton.Method[[]byte, none]("archive")
	var keys sync.Map
	send := func(tx *handlers.Tx, session string) error {
		if tx.Fence().Session != session {
			return nil
		}
		key := tx.Fence().IdempotencyKey()
		if first, _ := keys.LoadOrStore(session, key); first != key {
			return errors.New("the hook has another idempotency key")
		}
		return archive.Send(tx, "archive", make([]byte, 50<<10))
	}
	newMux := func() *handlers.Mux {
		mux := handlers.NewMux()
		mux.OnExpiry(func(tx *handlers.Tx) error { return send(tx, "cart") })
		mux.OnLeave(func(tx *handlers.Tx, _ handlers.Member) error { return send(tx, "room") })
		handlers.Handle(mux, archive, func(tx *handlers.Tx, _ []byte) (none, error) { return none{}, tx.Put(tx.Sender(), []byte("1")) })
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		for _, o := range []server.SessionOptions{{ID: "archive", TTL: time.Hour}, {ID: "cart", TTL: 10 * time.Second}} {
			_, _, err := c.Backend().OpenSession(t.Context(), o)
			rig.Must(t, err)
		}
		room := c.Open("ada", baton.OpenOptions{ID: "room", Shared: true, TTL: time.Hour})
		c.Settle()
		setBudget := func(bytes uint64) {
			c.Log().Commit(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{DiskBudget: bytes}}})
		}
		setBudget(1)
		room.Leave()
		c.AdvanceWithPolls(2 * time.Minute)
		setBudget(1 << 30)
		c.AdvanceWithPolls(2 * time.Minute)
		c.Log().View(func(st *state.Reader) {
			if archived := st.Row("archive").GetState(); len(archived) != 2 || st.HasSession("cart") {
				t.Errorf("the archive has %v, and the cart exists: %v", archived, st.HasSession("cart"))
			}
		})
	})
}
