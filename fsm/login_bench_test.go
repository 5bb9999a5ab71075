package fsm

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/env/gctune"
	"github.com/baton-cluster/baton/internal/wire"
)

// BenchmarkSaveLogin decodes and applies saves of 1 KiB, as a follower with 4 GiB of memory does. The figures are of one save,
// and include its write-back.
func BenchmarkSaveLogin(b *testing.B) {
	const logins = 50_000
	for _, c := range []struct {
		name         string
		summaryBytes int
		creates      bool
	}{
		{"change", 128 << 20, false},
		{"change without summaries", 0, false},
		{"new", 128 << 20, true},
	} {
		b.Run(c.name, func(b *testing.B) {
			defer gctune.Start()()
			f := onDiskWith(b, database.Config{CacheBytes: 52 << 20, SummaryBytes: c.summaryBytes}, raft.NewInmemSnapshotStore())
			cluster := &wire.InitCluster{ClusterId: []byte("cluster"), DiskBudget: 1 << 40, FeatureLevel: wire.FeatureLevel}
			apply(b, f, 1, &wire.Command{Kind: &wire.Command_InitCluster{InitCluster: cluster}})
			source := rand.NewChaCha8([32]byte{})
			rng := rand.New(source)
			applyAll(f, encodeSaves(b, logins, func(i int) *wire.SaveLogin { return benchSave(source, i, true) }))
			entries := encodeSaves(b, b.N, func(i int) *wire.SaveLogin {
				if c.creates {
					return benchSave(source, logins+i, true)
				}
				return benchSave(source, rng.IntN(logins), false)
			})
			b.ReportAllocs()
			b.ResetTimer()
			applyAll(f, entries[:len(entries)-1])
			b.StopTimer()
			for _, res := range f.Apply(&raft.Log{Index: f.store.Index() + 1, Data: entries[len(entries)-1]}).([]*wire.Result) {
				if res.GetCode() != wire.Code_OK || res.GetReply().GetCode() != wire.Code_OK || res.GetDuplicate() {
					b.Fatalf("a save has the result %v", res)
				}
			}
		})
	}
}

func benchSave(source *rand.ChaCha8, login int, creates bool) *wire.SaveLogin {
	cookie, user := api.ParseCookie(fmt.Sprint(login)), fmt.Sprint("user", login)
	save := &wire.SaveLogin{Session: api.SitePrefix("shop") + cookie.Handle, User: user, Token: "shop"}
	call := &wire.NodeCall{Key: fmt.Sprint(source.Uint64()), Caller: &wire.ExternalCaller{Credential: "shop", Backend: true}}
	save.Record = wire.NewKeyedCall(save.Session, call)
	save.Value = &wire.LoginValue{Data: make([]byte, 1<<10), TtlUs: uint64(time.Hour.Microseconds())}
	_, _ = source.Read(save.Value.Data)
	if creates {
		save.NewVerifier = cookie.Verifier
	} else {
		save.Verifier, save.LoadedUser = cookie.Verifier, user
	}
	return save
}

// encodeSaves returns entries with n saves.
func encodeSaves(b *testing.B, n int, save func(i int) *wire.SaveLogin) (entries [][]byte) {
	const savesPerEntry = 32
	for first := 0; first < n; first += savesPerEntry {
		var cmds []*wire.Command
		for i := first; i < min(first+savesPerEntry, n); i++ {
			cmds = append(cmds, saveCommand(save(i)))
		}
		entries = append(entries, encode(b, cmds...))
	}
	return entries
}

func applyAll(f *FSM, entries [][]byte) {
	for _, data := range entries {
		f.ApplyWithoutResults(&raft.Log{Index: f.store.Index() + 1, Data: data})
	}
}
