package fsm

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

// newListedCrowd returns a state on disk with n chats. Each user has 100 of them, which lie far apart.
func newListedCrowd(b *testing.B, n int) *FSM {
	c := &crowd{f: onDisk(b, nil, raft.NewInmemSnapshotStore())}
	c.apply(b, initCommands()...)
	for from := 0; from < n; from += scaleStep {
		var cmds []*wire.Command
		for i := from; i < min(n, from+scaleStep); i++ {
			id, user := "chat:"+c.id(i), fmt.Sprint(i%(n/100))
			open := &wire.OpenSession{
				Session: id, Nonce: c.key(i, 2, wire.IDBytes), SecretHash: c.key(i, 3, 32), TtlUs: 1 << 40, Owner: owner, DeadlineUs: 1,
				Identity: user,
			}
			write := &wire.Write{
				Session: id, Epoch: uint64(i) + 2, Owner: owner, Origin: &wire.Write_Hook{Hook: &wire.HookOrigin{}},
				Listing: &wire.Listing{Tags: []string{wire.UserTag(user)}, Order: int64(i), Summary: []byte(`{"title":"Holidays"}`)},
			}
			cmds = append(cmds, &wire.Command{Kind: &wire.Command_Open{Open: open}}, &wire.Command{Kind: &wire.Command_Write{Write: write}})
		}
		c.apply(b, cmds...)
	}
	snap, err := c.f.Snapshot() // persisting it writes all rows to the database
	rig.Must(b, err)
	defer snap.Release()
	rig.Must(b, snap.Persist(newSink(b, c.f)))
	return c.f
}

// BenchmarkFirstPage reads the first page of a user's tag, with 100 sessions, for each user in turn.
func BenchmarkFirstPage(b *testing.B) {
	for _, n := range []int{1000, 100_000} {
		b.Run(fmt.Sprint("sessions=", n), func(b *testing.B) {
			f := newListedCrowd(b, n)
			for i := 0; b.Loop(); i++ {
				var view state.View
				f.View(func(st *store.Reader) { view = st.View() })
				user := fmt.Sprint(i % (n / 100))
				page := view.ListByTag(
					state.TagQuery{Tag: wire.UserTag(user), Prefix: "chat:", Own: true, Others: true, Limit: 100, User: user},
				)
				view.Close()
				if len(page.Sessions) != 100 {
					b.Fatalf("the page has %d sessions", len(page.Sessions))
				}
			}
		})
	}
}
