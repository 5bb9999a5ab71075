package fsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

// replicaPair applies the same entries to a replica with summaries of logins, and to one without.
type replicaPair struct {
	t                 *testing.T
	rng               *rand.Rand
	plain, summarized *FSM
	cfg               database.Config // of summarized, like snaps
	snaps             raft.SnapshotStore

	log          []*raft.Log // the entry with the index i is log[i-1]
	timeUS       uint64
	hits, misses uint64 // of former states of summarized
}

func newReplicaPair(t *testing.T, seed uint64, cfg database.Config) *replicaPair {
	cfg.FS = vfs.NewMem()
	p := &replicaPair{t: t, rng: rand.New(rand.NewPCG(seed, 0)), cfg: cfg, snaps: raft.NewInmemSnapshotStore(), timeUS: 1}
	p.plain, p.summarized = onDisk(t, vfs.NewMem(), raft.NewInmemSnapshotStore()), onDiskWith(t, cfg, p.snaps)
	cluster := &wire.InitCluster{ClusterId: []byte("cluster"), DiskBudget: 160 << 10, FeatureLevel: wire.FeatureLevel}
	p.apply(&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: cluster}})
	return p
}

func (p *replicaPair) apply(cmds ...*wire.Command) []*wire.Result {
	p.t.Helper()
	data, err := EncodeEntry(&wire.Entry{TimeUs: p.timeUS, WallUs: int64(p.timeUS), Commands: cmds})
	rig.Must(p.t, err)
	l := &raft.Log{Index: uint64(len(p.log) + 1), Data: data}
	p.log = append(p.log, l)
	want, got := p.plain.Apply(l).([]*wire.Result), p.summarized.Apply(l).([]*wire.Result)
	if !slices.EqualFunc(got, want, func(a, b *wire.Result) bool { return proto.Equal(a, b) }) {
		p.t.Fatalf("%s: with summaries, entry %d has the results %v, want %v", p.t.Name(), l.Index, got, want)
	}
	if p.summarized.store.Hash() != p.plain.store.Hash() {
		p.t.Fatalf("%s: with summaries, entry %d leads to another hash", p.t.Name(), l.Index)
	}
	return want
}

// replaceState replaces the state of the replica with summaries, and checks that the new state begins without any.
func (p *replicaPair) replaceState(replace func()) {
	p.t.Helper()
	stats := p.summarized.LoginSummaries()
	p.hits += stats.Hits
	p.misses += stats.Misses
	replace()
	if bytes := p.summarized.LoginSummaries().Bytes; bytes != 0 {
		p.t.Fatalf("a new state has %d bytes of summaries", bytes)
	}
	for _, l := range p.log[p.summarized.store.Index():] {
		p.summarized.ApplyWithoutResults(l)
	}
	wantState(p.t, p.summarized, p.plain.store.Hash(), p.plain.store.Index())
}

func (p *replicaPair) crash() {
	p.summarized.Close()
	p.summarized = onDiskWith(p.t, p.cfg, p.snaps)
}

func (p *replicaPair) installSnapshot() {
	takeSnapshot(p.t, p.plain)
	rig.Must(p.t, install(p.t, p.summarized, streamOf(p.t, p.plain)))
}

func (p *replicaPair) repair() {
	takeSnapshot(p.t, p.plain)
	next, err := p.summarized.ReceiveReplacement(bytes.NewReader(streamOf(p.t, p.plain)), p.plain.store.Index())
	rig.Must(p.t, err)
	defer next.Close()
	rig.Must(p.t, next.Install(nil)) // it lacks no entry
}

func loginID(login int) string {
	return api.SitePrefix("shop") + api.ParseCookie(fmt.Sprint(login)).Handle
}

func (p *replicaPair) newRecord(id string) *wire.KeyedCall {
	return wire.NewKeyedCall(
		id,
		&wire.NodeCall{Key: fmt.Sprint(p.rng.Uint64()), Caller: &wire.ExternalCaller{Credential: "shop", Backend: true}},
	)
}

func saveCommand(save *wire.SaveLogin) *wire.Command {
	return &wire.Command{Kind: &wire.Command_SaveLogin{SaveLogin: save}}
}

func oneOf[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

func (p *replicaPair) randomVerifier() []byte {
	return api.ParseCookie(fmt.Sprint(p.rng.IntN(3))).Verifier
}

// randomValue returns a value that may be empty, or make the keys of its login leave the header.
func (p *replicaPair) randomValue() []byte {
	size := oneOf(p.rng, 0, 1, 100, 100, 1000, 1000, state.PackedBytesMax-300, state.PackedBytesMax) + p.rng.IntN(2)*p.rng.IntN(200)
	return bytes.Repeat([]byte{byte(1 + p.rng.IntN(255))}, size)
}

// randomSave returns a save that has loaded s, or that creates it if s has no verifier.
func (p *replicaPair) randomSave(s *state.Session) *wire.SaveLogin {
	rng := p.rng
	save := &wire.SaveLogin{
		Session: s.ID, Record: p.newRecord(s.ID), Token: "shop", Verifier: s.Verifier, LoadedUser: s.User, User: s.User,
		MayEvict: rng.IntN(2) == 0, ExactTtl: rng.IntN(4) == 0,
	}
	if !s.IsLogin() || rng.IntN(8) == 0 {
		save.NewVerifier = p.randomVerifier()
	}
	if !s.IsLogin() || rng.IntN(8) == 0 {
		save.User = oneOf(rng, "", "ada", "bob")
	}
	if save.ReplacesFields() || rng.IntN(6) > 0 {
		save.Value = &wire.LoginValue{Data: p.randomValue(), TtlUs: uint64(oneOf(rng, time.Minute, time.Hour, time.Hour).Microseconds())}
	}
	for _, name := range []string{"a", "b"} {
		switch rng.IntN(12) {
		case 0:
			save.Fields = append(save.Fields, &wire.Change{Key: name, Value: p.randomValue()})
		case 1:
			save.Fields = append(save.Fields, &wire.Change{Key: name, Value: []byte(name)})
		case 2, 3:
			save.Fields = append(save.Fields, &wire.Change{Key: name, Delete: true})
		}
	}
	return save
}

// randomCommand returns a command for one of a few logins. Most name the login's present cookie and user.
func (p *replicaPair) randomCommand() *wire.Command {
	rng := p.rng
	id := loginID(rng.IntN(30))
	s := p.plain.store.Header(id)
	if s == nil {
		s = &state.Session{ID: id}
	}
	if rng.IntN(8) == 0 {
		s.Verifier, s.User = p.randomVerifier(), oneOf(rng, s.User, "ada")
	}
	switch rng.IntN(30) {
	case 0, 1:
		end := &wire.EndLogin{Session: id, Record: p.newRecord(id), Verifier: s.Verifier, LoadedUser: s.User}
		return &wire.Command{Kind: &wire.Command_EndLogin{EndLogin: end}}
	case 2:
		return &wire.Command{Kind: &wire.Command_EndUserLogins{EndUserLogins: &wire.EndUserLogins{User: "ada", Sessions: []string{id}}}}
	case 3, 4:
		return &wire.Command{Kind: &wire.Command_ProlongLogin{ProlongLogin: &wire.ProlongLogin{Session: id, Verifier: s.Verifier}}}
	case 5:
		return &wire.Command{Kind: &wire.Command_Expire{Expire: &wire.Expire{Session: id, Epoch: s.Epoch}}}
	case 6:
		if e := p.plain.store.Erasure(); e.GetBegun() != e.GetSwept() {
			return &wire.Command{Kind: &wire.Command_SweepErasure{SweepErasure: &wire.SweepErasure{Begun: e.GetBegun()}}}
		}
		return &wire.Command{Kind: &wire.Command_BeginErasure{BeginErasure: &wire.BeginErasure{}}}
	}
	return saveCommand(p.randomSave(s))
}

// TestSummariesChangeNoResult: saves, refusals, repeats, logouts, evictions, expiries and erasures, across write-backs,
// crashes, snapshots and repairs (D1).
func TestSummariesChangeNoResult(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			p := newReplicaPair(
				t,
				seed,
				database.Config{CacheBytes: 256 << 10, ChangedBytes: 32 << 10 << seed, SummaryBytes: 2 << 10 << seed},
			)
			var sent []*wire.Command
			for range 600 {
				p.timeUS += uint64(oneOf(p.rng, 0, time.Second, 20*time.Second).Microseconds())
				first := len(sent)
				for range 1 + p.rng.IntN(6) {
					sent = append(sent, p.randomCommand())
					if p.rng.IntN(10) == 0 {
						sent = append(sent, oneOf(p.rng, sent[max(len(sent)-50, 0):]...))
					}
				}
				p.apply(sent[first:]...)
				switch p.rng.IntN(150) {
				case 0:
					p.replaceState(oneOf(p.rng, p.crash, p.installSnapshot, p.repair))
				case 1:
					takeSnapshot(t, p.summarized)
				}
			}
			wantState(t, p.summarized, p.plain.store.Hash(), p.plain.store.Index())
			for _, replace := range []func(){p.crash, p.repair, p.installSnapshot} {
				p.replaceState(replace)
			}
			if p.hits < 100 || p.misses < 100 {
				t.Errorf("the summaries had only %d hits and %d misses", p.hits, p.misses)
			}
		})
	}
}

// A row that is stored and deleted between two write-backs leaves no trace in the database, not even a deletion.
func TestSummaryEndsWithItsLogin(t *testing.T) {
	for _, name := range []string{"between two write-backs", "on disk"} {
		t.Run(name, func(t *testing.T) {
			p := newReplicaPair(t, 1, database.Config{SummaryBytes: 1 << 20})
			id, verifier := loginID(1), p.randomVerifier()
			value := &wire.LoginValue{Data: []byte("value"), TtlUs: wire.TTLNeverUS}
			p.apply(saveCommand(&wire.SaveLogin{Session: id, Record: p.newRecord(id), NewVerifier: verifier, Value: value}))
			if name == "on disk" {
				takeSnapshot(t, p.summarized)
			}
			p.apply(
				&wire.Command{
					Kind: &wire.Command_EndLogin{EndLogin: &wire.EndLogin{Session: id, Record: p.newRecord(id), Verifier: verifier}},
				},
			)
			late := p.apply(saveCommand(&wire.SaveLogin{Session: id, Record: p.newRecord(id), Verifier: verifier, Value: value}))
			if outcome := late[0].GetReply().GetCode(); outcome != wire.LoginEnded {
				t.Errorf("a save after the logout has the outcome %v", outcome)
			}
		})
	}
}
