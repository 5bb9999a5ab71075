package store

import (
	"fmt"
	"math"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"pgregory.net/rapid"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
)

// TestStoreEqualsTwin applies random commands, a few with stale or wrong fields, to the
// store, to a replica that is restored from a snapshot at random times, and to the
// twin. All must return the same results and hold the same rows, and the two stores
// must have the same hash. Earlier snapshots must not change.
func TestStoreEqualsTwin(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g := newGenerator(t)
		for range rapid.IntRange(10, 120).Draw(t, "entries") {
			g.step()
		}
		g.finish()
	})
}

type generator struct {
	t       *rapid.T
	s       *testStore
	replica *testStore
	twin    *twin
	index   uint64
	time    uint64
	nonces  int

	snap    *state.Snapshot
	snapped []*wire.SnapshotRecord
}

func newGenerator(t *rapid.T) *generator {
	g := &generator{t: t, s: newTestStore(), replica: newTestStore(), twin: newTwin()}
	disk := rapid.SampledFrom([]uint64{1 << 31, 450 * wire.PushHistoryDivisor, 3 * (wire.SessionBytesFixed + 600)}).Draw(t, "disk budget")
	g.apply(&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{
		ClusterId: []byte("c"), RedisBudget: 1 << 30, DiskBudget: disk, FeatureLevel: wire.OldestPeerLevel,
	}}}, registerCmd("w1", "a", 0), registerCmd("w2", "b", 0), registerCmd("w3", "c", 0))
	return g
}

func (g *generator) apply(cmds ...*wire.Command) {
	g.index++
	e := &wire.Entry{TimeUs: g.time - g.s.JumpedUS(), WallUs: int64(g.index), Commands: cmds}
	results, _ := g.s.Apply(g.index, e)
	replicated, _ := g.replica.Apply(g.index, e)
	want := g.twin.apply(g.index, e)
	g.time = g.s.TimeUS()
	for i, c := range cmds {
		if diff := cmp.Diff(want[i], results[i], protocmp.Transform()); diff != "" {
			g.t.Fatalf("%v\n(- twin, + store):\n%s", c, diff)
		}
		if !proto.Equal(results[i], replicated[i]) {
			g.t.Fatalf("%v\nthe replica answers %v", c, replicated[i])
		}
	}
	if g.s.Hash() != g.replica.Hash() {
		g.t.Fatalf("the hashes part ways after %v", cmds)
	}
}

func (g *generator) step() {
	g.time += rapid.SampledFrom([]uint64{0, 0, 0, 1, second, 30 * second, ttl}).Draw(g.t, "elapsed")
	if len(g.s.JoinTokens()) > 1 && g.rarely("a day later") {
		g.time += wire.JoinTokenMemoryUS
	}
	if len(g.s.Keyring()) > 1 && g.rarely("much later") {
		g.time += state.KeyRetentionUS
	}
	if len(g.twin.records)+len(g.twin.pushes) > 0 && g.rarely("five minutes later") {
		g.time += state.PushLifeUS
	}
	var cmds []*wire.Command
	for range rapid.IntRange(1, 4).Draw(g.t, "commands") {
		cmds = append(cmds, g.command())
	}
	if g.number("a back end writes", 3) == 3 {
		cmds = append(g.unownedCommands(), cmds...)
	}
	g.apply(cmds...)
	if g.rarely("servers change") {
		g.index++
		voters := [][]string{{"v1"}, {"v1", "v2", "v3"}, {"v1", "v3", "v4"}}[g.number("voters", 2)]
		g.s.SetVoters(g.index, voters)
		g.replica.SetVoters(g.index, voters)
		g.twin.servers(g.index, voters)
	}
	checkInvariants(g.t, g.s)
	if used, _ := g.s.DiskBudget(); used != g.twin.cluster.BytesUsed {
		g.t.Fatalf("the disk budget counts %d bytes", used)
	}
	switch rapid.IntRange(0, 9).Draw(g.t, "then") {
	case 9:
		g.checkSnapshot()
		g.snap = g.s.Snapshot()
		g.snapped = records(g.t, g.snap)
		g.replica = load(g.t, g.snapped)
		checkInvariants(g.t, g.replica)
	case 8:
		g.checkSnapshot()
	}
}

func (g *generator) checkSnapshot() {
	if g.snap == nil {
		return
	}
	if diff := diffRecords(g.snapped, records(g.t, g.snap)); diff != "" {
		g.t.Fatalf("a snapshot changed:\n%s", diff)
	}
}

func (g *generator) finish() {
	g.checkSnapshot()
	if diff := cmp.Diff(g.twin.dump(), storetest.Dump(g.s.Reader), protocmp.Transform(), cmpopts.EquateEmpty()); diff != "" {
		g.t.Fatalf("tables (- twin, + store):\n%s", diff)
	}
	g.compareItems()
	for firstEpoch := range g.s.Epochs() + 1 {
		got := g.s.PastPushes(firstEpoch, 0, math.MaxInt)
		if r := g.twin.sessionOf(firstEpoch); r != nil {
			got, _ = g.s.PushesAfter(r.Id, 0, math.MaxInt)
		}
		if diff := cmp.Diff(g.twin.pushesOf(firstEpoch), got, protocmp.Transform()); diff != "" {
			g.t.Fatalf("pushes of first epoch %d (- twin, + store):\n%s", firstEpoch, diff)
		}
	}
}

func (g *generator) pick(name string, of ...string) string {
	return rapid.SampledFrom(of).Draw(g.t, name)
}

// optionalKey returns nil, or one of a few idempotency keys.
func (g *generator) optionalKey(id string, hash func(string, *wire.ExternalCaller, string) *wire.KeyedCall) *wire.KeyedCall {
	if key := g.pick("idempotency key", "", "", "k", "l"); key != "" {
		return hash(id, nil, key)
	}
	return nil
}

// rarely is true about once in ten times: for a field that should be refused.
func (g *generator) rarely(what string) bool {
	return rapid.IntRange(0, 9).Draw(g.t, what) == 9
}

func (g *generator) number(name string, hi uint64) uint64 {
	return rapid.Uint64Range(0, hi).Draw(g.t, name)
}

func (g *generator) owner(worker string) *wire.Owner {
	o := &wire.Owner{Worker: worker, Incarnation: g.s.Worker(worker).GetIncarnation()}
	if g.rarely("stale incarnation") {
		o.Incarnation -= min(o.Incarnation, 1)
	}
	return o
}

// session draws a session and how its owner would name it.
func (g *generator) session() (id string, epoch uint64, o *wire.Owner, r *wire.SessionRow) {
	id = g.pick("session", "a", "b", "c")
	r = g.s.Row(id)
	if r == nil {
		return id, 1, g.owner("w1"), &wire.SessionRow{}
	}
	epoch, o = r.Epoch, r.Owner
	if g.rarely("stale epoch") {
		epoch--
	}
	if g.rarely("other owner") {
		o = g.owner(g.pick("worker", "w1", "w2", "w3"))
	}
	return id, epoch, o, r
}

func (g *generator) secretVersion(r *wire.SessionRow) uint64 {
	if g.rarely("former secret") {
		return r.SecretVersion - min(r.SecretVersion, 1)
	}
	return r.SecretVersion
}

func (g *generator) migration() uint64 {
	list := g.s.Migrations(4)
	if len(list) == 0 {
		return 1
	}
	return list[g.number("migration", uint64(len(list)-1))].Id
}

func (g *generator) command() *wire.Command {
	client := []byte(g.pick("client", "c1", "c1", "c2", "c3"))
	worker := g.pick("worker", "w1", "w2", "w3")
	kind := g.pick(
		"kind",
		"open",
		"attach",
		"attach",
		"detach",
		"claim",
		"write",
		"write",
		"write",
		"write",
		"cancel",
		"ack",
		"close",
		"assign",
		"inherit",
		"expire",
		"begin",
		"begin",
		"pivot",
		"pivot",
		"abort",
		"end",
		"register",
		"fence",
		"remove",
		"lease",
		"state",
		"marker",
		"drain",
		"rebalance",
		"update job",
		"end job",
		"rotate",
		"join token",
		"trust",
		"limits",
		"act",
		"level",
		"alarm",
		"alarm",
		"deliver",
		"deliver",
		"run",
		"run",
		"open",
		"revoke",
		"record refusal",
		"api token",
		"lift",
		"secret",
		"idle",
		"idle",
		"sleep",
		"sleep",
		"sync",
		"sync",
		"apps",
		"lag",
		"close unowned",
	)
	switch kind {
	case "open":
		id := g.pick("session", "a", "b", "c")
		return &wire.Command{Kind: &wire.Command_Open{Open: &wire.OpenSession{
			Session:    id,
			Keys:       &wire.OpenKeys{Own: g.optionalKey(id, wire.NewKeyedOpen), Call: g.optionalKey(id, wire.NewKeyedClose)},
			Nonce:      []byte(g.pick("nonce", "n1", "n2", "n3")),
			SecretHash: []byte("h"),
			TtlUs: rapid.SampledFrom([]uint64{ttl, ttl, ttl, wire.TTLNeverUS}).
				Draw(g.t, "ttl"),
			Shared: rapid.Bool().Draw(g.t, "shared"),
			Owner:  g.owner(worker),
			DeadlineUs: g.time + rapid.SampledFrom([]uint64{10 * second, 200 * second}).
				Draw(g.t, "deadline"),
			By:    "by",
			Again: g.rarely("again"),
			Identity: g.pick(
				"identity",
				"",
				"",
				"ada",
				"bob",
			),
			Address:  []byte(g.pick("address", "", "1", "2")),
			IssuedUs: int64(g.number("issued", 3)),
			Token: g.pick(
				"token",
				"",
				"",
				"a",
			),
		}}}
	case "register":
		g.nonces++
		cmd := registerCmd(
			worker,
			fmt.Sprint("r", rapid.IntRange(max(0, g.nonces-1), g.nonces).Draw(g.t, "nonce")),
			g.owner(worker).Incarnation,
		)
		cmd.GetRegisterWorker().StateVersion = uint32(g.number("state version", 2))
		if rapid.IntRange(0, 3).Draw(g.t, "moved") == 0 {
			cmd.GetRegisterWorker().Place.Inode++
			cmd.GetRegisterWorker().Place.Local = rapid.Bool().Draw(g.t, "local")
		}
		return cmd
	case "remove":
		o := g.owner(worker)
		return &wire.Command{Kind: &wire.Command_RemoveWorker{RemoveWorker: &wire.RemoveWorker{Id: o.Worker, Incarnation: o.Incarnation}}}
	case "fence":
		config, _ := g.s.Voters()
		if g.rarely("older voters") {
			config -= min(config, 1)
		}
		return with(fenceCmd(g.owner(worker)), func(c *wire.Command) { c.GetFenceWorker().VoterConfig = config })
	case "lease":
		return leaseCmd(1000 * rapid.SampledFrom([]uint64{0, 200, 1000, 5000, 5001}).Draw(g.t, "lease"))
	case "limits":
		cmd := limitsCmd(g.number("disk", 1) * (g.s.Cluster().DiskBudget + 1))
		cmd.GetSetLimits().RedisBudget = g.s.Cluster().RedisBudget + g.number("more", 1)
		quota := &wire.Quota{Sessions: g.number("sessions", 2), Bytes: g.number("bytes", 3) * 1500}
		cmd.GetSetLimits().ItemBytesMax = g.number("item bytes", 3) * 150
		switch g.pick("of", "", "identity", "address") {
		case "identity":
			cmd.GetSetLimits().IdentityQuota = quota
		case "address":
			cmd.GetSetLimits().AddressQuota = quota
		}
		return cmd
	case "sync":
		offset := g.s.WallClock().GetOffsetUs()
		return &wire.Command{Kind: &wire.Command_SyncTime{SyncTime: &wire.SyncTime{
			ReplacesUs: offset + int64(
				g.number("stale offset", 5)/5,
			),
			Several:  !g.rarely("one clock"),
			SinceUs:  g.time - min(g.time, g.number("since", 2)*second),
			OffsetUs: offset + rapid.SampledFrom([]int64{5e6, 40e6, 3600e6, 25 * 3600e6, 800 * 3600e6, 3e5, -5e6}).Draw(g.t, "gap"),
			Decision: wire.JumpDecision(max(g.number("decision", 5), 3) - 3),
		}}}
	case "level":
		return &wire.Command{
			Kind: &wire.Command_RaiseLevel{
				RaiseLevel: &wire.RaiseLevel{Level: rapid.SampledFrom([]uint32{0, wire.FeatureLevel}).Draw(g.t, "level")},
			},
		}
	case "act":
		return actCmd(g.pick("session", "a", "b", "c"), g.pick("act", "read", "close"))
	case "state":
		return stateCmd(worker, wire.WorkerState(rapid.IntRange(1, 2).Draw(g.t, "state")), rapid.Bool().Draw(g.t, "until"))
	case "lag":
		return commandOf(&wire.ReportLag{Owner: g.owner(worker), Lags: rapid.Bool().Draw(g.t, "lags")})
	case "apps":
		prefixes := rapid.SliceOfN(rapid.SampledFrom([]string{"a:", "a:1", "b:", "c:", ""}), 0, 3).Draw(g.t, "prefixes")
		return commandOf(
			&wire.ReportApps{
				Owner:          g.owner(worker),
				Prefixes:       prefixes,
				ExpiryPrefixes: prefixes[:g.number("with an expiry hook", uint64(len(prefixes)))],
			},
		)
	case "marker":
		return &wire.Command{Kind: &wire.Command_ReadMarker{ReadMarker: &wire.ReadMarker{Owner: g.owner(worker)}}}
	case "drain", "rebalance", "update job", "end job":
		return g.jobCommand(kind, worker)
	case "pivot", "abort", "end":
		return g.migrationCommand(kind)
	case "rotate":
		return g.rotateCommand()
	case "join token":
		return g.joinTokenCommand(g.pick("named", "", "n4"), g.pick("name", "name of w1", "n4", "n5"))
	}
	id, epoch, o, r := g.session()
	switch kind {
	case "attach":
		return &wire.Command{Kind: &wire.Command_Attach{Attach: &wire.Attach{
			Session: id,
			Epoch:   epoch,
			Owner:   o,
			Number:  max(1, r.AttachHigh) + g.number("number", 2) - min(1, r.AttachHigh),
			Client:  client,
			Fresh:   rapid.Bool().Draw(g.t, "fresh"),
			Returns: rapid.Bool().Draw(g.t, "returns"),
			Guest:   g.number("guest", 2) == 1,
			Tab:     g.pick("tab", "~1", "~1", "~1", "~2"),
			Identity: g.pick(
				"identity",
				"",
				r.Identity,
				r.Identity,
				"bob",
			),
			IssuedUs:      int64(g.number("issued", 3)),
			SecretVersion: g.secretVersion(r),
			Login:         g.login(r),
		}}}
	case "detach":
		return &wire.Command{Kind: &wire.Command_Detach{Detach: &wire.Detach{
			Forget:  g.number("forget", 3) == 1,
			Session: id, Epoch: epoch, Owner: o, Number: r.AttachHigh - min(r.AttachHigh, g.number("number", 1)),
		}}}
	case "revoke":
		return &wire.Command{Kind: &wire.Command_Revoke{Revoke: &wire.Revoke{
			Session: g.pick(
				"of",
				id,
				"",
			),
			Identity:   g.pick("identity", "", "ada"),
			IssuedUs:   int64(g.number("issued", 2)),
			LifeUs:     g.number("life", 2) * second,
			By:         "by",
			FirstEpoch: g.number("bound", 1) * (g.s.Location(id).FirstEpoch + g.number("reopened", 3)/3),
		}}}
	case "record refusal":
		key := wire.NewKeyedClose(id, nil, g.pick("idempotency key", "k", "l"))
		return commandOf(&wire.RecordRefusal{Session: id, Key: key, Code: wire.Code_UNKNOWN_SESSION, IsClose: g.rarely("close")})
	case "trust":
		version := g.s.Trust().GetVersion() + g.number("version", 2)
		if g.number("lock out", 1) == 0 {
			return setTrustCmd(version)
		}
		return lockOutCmd(version, g.s.NextKeyringGeneration()+g.number("generation", 1), byte(g.number("hash", 2)))
	case "api token":
		hash := byte(g.number("hash", 2))
		if g.number("revoke", 2) == 0 {
			return revokeAPITokenCmd(hash)
		}
		cmd := createAPITokenCmd(g.pick("name", "a", "b", ""), hash, g.pick("prefix", "", "a"), g.number("life", 2)*second)
		if quota := rapid.SampledFrom([]*wire.Quota{nil, {Sessions: 1}, {Bytes: 4200}}).Draw(g.t, "quota"); quota != nil {
			return ofBackend(cmd, quota)
		}
		return cmd
	case "lift":
		return &wire.Command{
			Kind: &wire.Command_LiftRevocation{
				LiftRevocation: &wire.LiftRevocation{
					Session:  g.pick("of", id, ""),
					Identity: g.pick("identity", "", "ada"),
					IssuedUs: int64(g.number("issued", 2)),
				},
			},
		}
	case "secret":
		return &wire.Command{Kind: &wire.Command_ReplaceSecret{ReplaceSecret: &wire.ReplaceSecret{
			Session:    id,
			FirstEpoch: g.s.Location(id).FirstEpoch + g.number("reopened", 3)/3,
			Version:    g.secretVersion(r),
			SecretHash: []byte(g.pick("hash", "h", "i")),
		}}}
	case "idle":
		return &wire.Command{Kind: &wire.Command_MoveIdle{MoveIdle: &wire.MoveIdle{
			Source: o, Number: g.s.Worker(o.Worker).GetIdleBatch() + g.number("number", 3), Targets: []*wire.Owner{g.owner(worker)},
			Moves: []*wire.PlannedMove{{Session: id, Epoch: epoch}, {Session: "missing", Epoch: 1}}, Job: g.jobOrNone(), By: "by",
		}}}
	case "sleep":
		return &wire.Command{Kind: &wire.Command_Sleep{Sleep: &wire.Sleep{
			Owner:     o,
			Number:    g.s.Worker(o.Worker).GetIdleBatch() + g.number("number", 3),
			IdleSince: r.Change - g.number("changed", 5)/5,
			Sessions:  []string{id, "missing", "a"},
		}}}
	case "claim":
		return &wire.Command{Kind: &wire.Command_Claim{Claim: &wire.Claim{Session: id, Epoch: epoch, Owner: o}}}
	case "close":
		return commandOf(&wire.CloseSession{Session: id, Epoch: epoch, Owner: o, Key: g.optionalKey(id, wire.NewKeyedClose)})
	case "close unowned":
		return commandOf(&wire.CloseUnowned{Session: id, Epoch: epoch, Key: g.optionalKey(id, wire.NewKeyedClose)})
	case "assign":
		return &wire.Command{Kind: &wire.Command_Assign{Assign: &wire.Assign{
			Session: id, Replaces: epoch, Owner: g.owner(worker), Reason: "why", By: "by", ReturnUs: g.number("return", 1) * second,
			ProcessEnded: g.number("ended", 1) == 1,
		}}}
	case "inherit":
		return commandOf(&wire.Inherit{
			Sessions: []*wire.PlannedMove{
				{Session: id, Epoch: epoch},
				{Session: "missing", Epoch: 1},
			},
			NewOwners:    []*wire.Owner{g.owner(worker)},
			Reason:       "why",
			By:           "by",
			ProcessEnded: g.number("ended", 1) == 1,
		})
	case "run":
		return &wire.Command{
			Kind: &wire.Command_NoteRun{
				NoteRun: &wire.NoteRun{
					Session:  id,
					Epoch:    epoch,
					Owner:    o,
					Number:   g.number("number", 3),
					Suspects: []byte(g.pick("suspects", "", "a", "b")),
				},
			},
		}
	case "expire":
		return &wire.Command{
			Kind: &wire.Command_Expire{Expire: &wire.Expire{Session: id, Epoch: epoch, Announce: g.number("announce", 1) == 1}},
		}
	case "begin":
		g.nonces++
		return &wire.Command{Kind: &wire.Command_Begin{Begin: &wire.BeginMigration{
			Nonce:   []byte(fmt.Sprint("m", rapid.IntRange(max(0, g.nonces-1), g.nonces).Draw(g.t, "nonce"))),
			Session: id, SourceEpoch: epoch, Source: o, Target: g.owner(worker), TokenHash: []byte("t"),
			DeadlineUs: g.time + g.number("deadline", 20*second), Reason: wire.Reason_REASON_ADMIN_REQUEST, By: "by", Job: g.jobOrNone(),
			Metadata: []*wire.Label{{Key: "k", Value: "v"}},
		}}}
	}
	return g.clientCommand(kind, id, epoch, o, r, client)
}

func (g *generator) rotateCommand() *wire.Command {
	keys := g.s.Keyring()
	next := uint64(1)
	if len(keys) > 0 {
		next += keys[len(keys)-1].Generation
	}
	g.nonces++
	return rotateCmd(
		next+g.number("generation", 1)-g.number("behind", 1),
		fmt.Sprint("k", rapid.IntRange(max(0, g.nonces-1), g.nonces).Draw(g.t, "nonce")),
		uint32(g.number("kinds", 8)),
	)
}

func (g *generator) joinTokenCommand(named, name string) *wire.Command {
	id := byte(g.number("token", 3))
	switch g.pick("with the token", "make", "use", "use", "revoke") {
	case "make":
		c := makeTokenCmd(id, named, rapid.SampledFrom([]uint64{0, second, ttl, wire.JoinTokenLifeUSMax + 1}).Draw(g.t, "life"))
		c.GetMakeJoinToken().Nodes = rapid.SampledFrom([]uint32{1, 1, 1, 2, 2, 0}).Draw(g.t, "nodes")
		return c
	case "revoke":
		return revokeTokenCmd(id)
	}
	return with(useTokenCmd(id, name, byte(g.number("key", 1))), func(c *wire.Command) {
		if g.rarely("forged") {
			c.GetUseJoinToken().SecretHash = hash32(99)
		}
	})
}

func (g *generator) job() uint64 {
	list := g.s.Jobs(3)
	if len(list) == 0 {
		return 1
	}
	return list[g.number("job", uint64(len(list)-1))].Id
}

func (g *generator) jobOrNone() uint64 {
	if rapid.Bool().Draw(g.t, "of a job") {
		return g.job()
	}
	return 0
}

func (g *generator) jobCommand(kind, worker string) *wire.Command {
	pace := &wire.Pace{MaxPauseUs: g.number("max pause", 1), Rate: uint32(g.number("rate", 1))}
	deadline := rapid.SampledFrom([]uint64{0, 0, g.time, g.time + 20*second}).Draw(g.t, "deadline")
	switch kind {
	case "update job":
		u := &wire.UpdateJob{Job: g.job(), State: wire.JobState(g.number("state", 3)), DeadlineUs: deadline, By: "by"}
		if rapid.Bool().Draw(g.t, "pace") {
			u.Pace = pace
		}
		return &wire.Command{Kind: &wire.Command_UpdateJob{UpdateJob: u}}
	case "end job":
		return &wire.Command{Kind: &wire.Command_EndJob{EndJob: &wire.EndJob{
			Job: g.job(), State: wire.JobState(2 + g.number("state", 3)), Code: wire.Code_NO_TARGET, Reason: "why",
			Failed: g.number("failed", 3), Undrain: rapid.Bool().Draw(g.t, "undrain"),
		}}}
	}
	g.nonces++
	c := &wire.StartJob{
		Nonce: []byte(fmt.Sprint("j", rapid.IntRange(max(0, g.nonces-1), g.nonces).Draw(g.t, "nonce"))), Kind: wire.JobKind_JOB_KIND_DRAIN,
		Priority: uint32(g.number("priority", 6)), Pace: pace, DeadlineUs: deadline, By: "by",
	}
	if kind == "drain" {
		c.Worker, c.UntilRegister = worker, rapid.Bool().Draw(g.t, "until")
		if rapid.Bool().Draw(g.t, "incarnation") {
			c.Incarnation = g.owner(worker).Incarnation
		}
		return &wire.Command{Kind: &wire.Command_StartJob{StartJob: c}}
	}
	c.Kind = wire.JobKind_JOB_KIND_REBALANCE
	c.Targets = []*wire.Owner{g.owner("w1"), g.owner("w2")}
	for _, id := range []string{"a", "b", "c"}[g.number("moves", 3):] {
		c.Plan = append(c.Plan, &wire.PlannedMove{Session: id, Epoch: g.s.Row(id).GetEpoch(), To: uint32(g.number("to", 2))})
	}
	return &wire.Command{Kind: &wire.Command_StartJob{StartJob: c}}
}

func (g *generator) migrationCommand(kind string) *wire.Command {
	id := g.migration()
	switch kind {
	case "abort":
		return abortCmd(id)
	case "end":
		return endCmd(id, g.number("pause", 3))
	}
	p := &wire.CommitPivot{Migration: id, Attested: id, Digest: g.number("digest", 1), Warm: [][]byte{[]byte("c1"), []byte("c2")}}
	if r := g.s.Row(g.s.Migration(id).GetSession()); r != nil {
		p.Change = r.Change
	}
	if g.rarely("not attested") {
		p.Attested = 0
	}
	if g.rarely("other change") {
		p.Change++
	}
	p.Warm = p.Warm[:g.number("warm", 2)]
	return &wire.Command{Kind: &wire.Command_Pivot{Pivot: p}}
}

func (g *generator) clientCommand(kind, id string, epoch uint64, o *wire.Owner, r *wire.SessionRow, client []byte) *wire.Command {
	if kind == "alarm" {
		return g.alarmCommand(id, epoch, o, r)
	}
	if kind == "deliver" {
		return g.deliveryCommand(id, epoch, o, r)
	}
	win := (*twinRow)(r).window(client)
	prev := win.GetLast()
	seq := prev + 1 + g.number("skip", 1)
	if g.rarely("old seq") {
		seq = prev + 1 - min(prev, 1+g.number("back", 2))
	}
	if g.rarely("other prev") {
		prev++
	}
	ack := win.GetAck()
	if g.rarely("ack") {
		ack = seq
	}
	pushAck := win.GetPushAck() + g.number("push ack", 1)
	switch kind {
	case "cancel":
		return &wire.Command{Kind: &wire.Command_Cancel{Cancel: &wire.Cancel{
			Session: id, Epoch: epoch, Owner: o, Client: client, Seq: seq, Prev: prev, Ack: ack,
		}}}
	case "ack":
		return &wire.Command{Kind: &wire.Command_Ack{Ack: &wire.Ack{
			Session: id, Epoch: epoch, Owner: o, Client: client, Ack: ack, PushAck: pushAck,
		}}}
	}
	w := &wire.Write{
		Session: id,
		Epoch:   epoch,
		Owner:   o,
		Origin:  fromClient(&wire.ClientOrigin{Instance: client, Seq: seq, Prev: prev, Ack: ack, PushAck: pushAck}),
		Reply:   &wire.Reply{Seq: seq, Payload: make([]byte, g.number("reply", 20))},
	}
	for range g.number("changes", 10) {
		c := put(
			g.pick("key", "a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"),
			g.pick("value", values()...),
		)
		if g.number("delete", 2) == 0 {
			c = del(c.Key)
		}
		w.Changes = append(w.Changes, c)
	}
	for range g.number("pushes", 3) / 2 {
		w.Pushes, w.Recipients = append(w.Pushes, []byte("push")), append(w.Recipients, g.pick("recipient", "", "bob", "~1"))
	}
	w.Timers, w.Sends, w.Follows, w.Seen, w.Close = g.alarms(), g.sends(), g.rarely("follows"), g.seen(r), g.number("closes", 30) == 30
	w.Expel = g.expulsions()
	w.Listing = g.listing()
	if !w.Follows && w.Seen == r.Change { // otherwise the changes might describe another state
		w.Collections = g.collectionChanges(r)
	}
	if rapid.IntRange(0, 2).Draw(g.t, "from a node") == 0 {
		from := &wire.NodeOrigin{Caller: g.owner(g.pick("caller", "w1", "w2")), Seq: 1 + g.number("call", 8), Refused: g.rarely("refused")}
		from.Ack = min(from.Seq, g.number("acknowledged", 8))
		w.Origin, w.Reply.Seq = fromNode(from), from.Seq
		if from.Renew = rapid.Bool().Draw(g.t, "external"); from.Renew {
			from.Record = keyedCall(g.pick("credential", "ada", "bob"), g.pick("idempotency key", "k", "l"), g.pick("input", "x", "x", "y"))
			from.Record.Secret = g.number("secret", 2) << 62
			w.Reply.Message = g.pick("message", "", "failed")
		} else if rapid.Bool().Draw(g.t, "report") {
			from.Report = &wire.AttemptRef{Task: g.timerID(), Token: g.number("token", 2)}
		}
	}
	w.Digest = wire.Digest(w)
	return &wire.Command{Kind: &wire.Command_Write{Write: w}}
}

// seen draws the state that a handler saw.
func (g *generator) seen(r *wire.SessionRow) uint64 {
	if g.rarely("other state") {
		return r.Change + 1
	}
	return r.Change
}

func (g *generator) timerID() *wire.TimerID {
	if name := g.pick("timer", "a", "b", "task"); name != "task" {
		return &wire.TimerID{Name: name}
	}
	return wire.TaskTimer("a", "k")
}

// alarms draws a handler's alarm changes.
func (g *generator) alarms() (list []*wire.TimerChange) {
	for range g.number("alarms", 4) / 2 {
		c := &wire.TimerChange{
			Id:      g.timerID(),
			AfterUs: g.number("after", 20*second),
			Payload: []byte(g.pick("payload", "", "x")),
			Cancel: g.rarely(
				"cancelled",
			),
			KeepPayload: g.rarely("same payload"),
			State:       &wire.TimerState{Checkpoint: make([]byte, 200*g.number("state", 2))},
		}
		if g.rarely("kept") {
			c.State.Kept = &wire.FailedWork{Cause: 1}
		}
		if g.rarely("parked") {
			c.State.Stream = &wire.StreamRecord{Parked: true}
		}
		if g.rarely("log time") {
			c.DueUs = g.time + second
		}
		if token := g.number("token", 2); token != 0 {
			c.Attempt = &wire.Attempt{Runner: g.owner(g.pick("runner", "w1", "w2")), Token: token}
		}
		list = append(list, c)
	}
	return list
}

// sends draws a handler's messages.
func (g *generator) sends() (list []*wire.Message) {
	for range g.number("messages", 2) {
		m := &wire.Message{To: g.pick("receiver", "a", "b", "c"), Method: "m", Payload: []byte(g.pick("payload", "", "x"))}
		if g.number("opens", 2) == 2 {
			m.Open = &wire.MessageOpen{TtlUs: 5 * second, Shared: g.rarely("shared"), Identity: g.pick("identity", "", "bob")}
		}
		list = append(list, m)
	}
	return list
}

// deliveryCommand is the outcome of a message's handler, sometimes out of order.
func (g *generator) deliveryCommand(id string, epoch uint64, o *wire.Owner, r *wire.SessionRow) *wire.Command {
	for m := range g.s.DeadLettersAfter(0) {
		if choice := g.number("dead letter", 5); choice < 2 {
			resolve := &wire.ResolveDeadLetter{Cause: m.Cause, Discard: choice == 0}
			return &wire.Command{Kind: &wire.Command_ResolveDeadLetter{ResolveDeadLetter: resolve}}
		}
	}
	d := &wire.Delivery{Id: 1, Stays: g.number("stays", 5) == 5}
	if inbox := g.s.Inbox(id, 0, 2); len(inbox) > 0 {
		d.Id = inbox[g.number("which", uint64(len(inbox)-1))].Id - g.number("an earlier message", 3)/3
	}
	if rapid.Bool().Draw(g.t, "fails") {
		d.Failure, d.FailureText = wire.Code_HANDLER_ERROR, "why"
	}
	w := &wire.Write{
		Session: id,
		Epoch:   epoch,
		Owner:   o,
		Origin:  &wire.Write_Delivery{Delivery: d},
		Seen:    g.seen(r),
		Sends:   g.sends(),
		Changes: []*wire.Change{put("a", "by the message")},
	}
	w.Digest = wire.Digest(w)
	return &wire.Command{Kind: &wire.Command_Write{Write: w}}
}

// alarmCommand is the outcome of an alarm's handler, sometimes of one that has run before.
func (g *generator) alarmCommand(id string, epoch uint64, o *wire.Owner, r *wire.SessionRow) *wire.Command {
	ran := &wire.Timer{Id: g.timerID(), Set: 1}
	if len(r.Timers) > 0 {
		ran = r.Timers[g.number("which", uint64(len(r.Timers)-1))]
	}
	w := &wire.Write{Session: id, Epoch: epoch, Owner: o, Origin: fromTimer(ran), Seen: g.seen(r), Timers: g.alarms()}
	if g.rarely("an earlier one") {
		w.GetTimer().Set--
	}
	if r.Change > 1 && g.number("a hook instead", 3) == 3 {
		w.Origin = &wire.Write_Hook{Hook: &wire.HookOrigin{Upgrade: rapid.Bool().Draw(g.t, "upgrade"), Upkeep: g.rarely("upkeep")}}
		for range g.number("members", 2) {
			m := &wire.Member{Id: g.pick("member", "ada", "bob"), Cause: g.number("cause", 1)}
			w.Members = append(w.Members, &wire.MemberChange{Member: m, Delete: rapid.Bool().Draw(g.t, "leaves")})
		}
	}
	if rapid.Bool().Draw(g.t, "change") {
		w.Changes = append(w.Changes, put("a", "by the alarm"))
	}
	if rapid.Bool().Draw(g.t, "push") {
		w.Pushes = append(w.Pushes, []byte("push"))
	}
	w.Digest = wire.Digest(w)
	return &wire.Command{Kind: &wire.Command_Write{Write: w}}
}
