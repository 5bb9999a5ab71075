package store

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// settingsCell is the log of one cell. Its entries begin at the Unix time born.
type settingsCell struct {
	t             *testing.T
	s             *testStore
	index, timeUS uint64
	born          int64
}

// newSettingsCells returns a first cell that has run for 1,000 s, and a new cell that has its record.
func newSettingsCells(t *testing.T) (first, other *settingsCell) {
	first = &settingsCell{t: t, s: newTestStore(), timeUS: 1000 * second, born: 1 << 50}
	first.apply(
		wire.Code_OK,
		&wire.Command{
			Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte("c"), FeatureLevel: wire.FeatureLevel}},
		},
		rotateCmd(1, "1", 0),
		&wire.Command{Kind: &wire.Command_AddCell{AddCell: &wire.AddCell{Name: "b", LogId: []byte("b")}}},
	)
	other = &settingsCell{t: t, s: newTestStore(), born: first.born + int64(first.timeUS)}
	other.apply(wire.Code_OK, &wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{
		ClusterId: []byte("c"), FeatureLevel: wire.FeatureLevel, Cell: &wire.NewCell{Id: 1, Name: "b", LogId: []byte("b")},
	}}}, first.record())
	return first, other
}

// apply applies an entry whose commands must all have the code want. The store then restarts from a snapshot.
func (c *settingsCell) apply(want wire.Code, cmds ...*wire.Command) {
	c.t.Helper()
	c.index++
	results, _ := c.s.Apply(c.index, &wire.Entry{TimeUs: c.timeUS, WallUs: c.born + int64(c.timeUS), Commands: cmds})
	for i, res := range results {
		if res.Code != want {
			c.t.Fatalf("%v: got %v, want %v", cmds[i], res.Code, want)
		}
	}
	loaded := load(c.t, records(c.t, c.s.Snapshot()))
	if !slices.Equal(loaded.Cells().RevocationSums(), c.s.Cells().RevocationSums()) {
		c.t.Fatal("the snapshot has other sums of revocations")
	}
	c.s = loaded
}

func (c *settingsCell) wait(us uint64) {
	c.timeUS += us
	c.apply(wire.Code_OK)
}

func copyRosterCmd(c *wire.CopyRoster) *wire.Command {
	return &wire.Command{Kind: &wire.Command_CopyRoster{CopyRoster: c}}
}

// record returns the command that copies the first cell's record, as c has it.
func (c *settingsCell) record() *wire.Command {
	return copyRosterCmd(&wire.CopyRoster{Records: []*wire.CellRecord{c.s.Cells().Record(wire.FirstCell)}})
}

// rangesFor returns the next command with which other copies the revocations of c.
func (c *settingsCell) rangesFor(other *settingsCell, from uint64) *wire.Command {
	return copyRosterCmd(c.s.Cells().RevocationsDifferingFrom(other.s.Cells().RevocationSums(), from))
}

// copyFrom copies the record and the revocations of first, and returns the number of commands with ranges.
func (c *settingsCell) copyFrom(first *settingsCell) (n int) {
	c.t.Helper()
	c.apply(wire.Code_OK, first.record())
	for from := uint64(0); !c.s.Cells().HasRevocationsOfRoster(); n++ {
		cmd := first.rangesFor(c, from)
		ranges := cmd.GetCopyRoster().GetRevocations()
		if len(ranges) == 0 || n > 0 && from == 0 {
			c.t.Fatal("the revocations differ after a whole pass")
		}
		c.apply(wire.Code_OK, cmd)
		from = ranges[len(ranges)-1].GetLast() + 1
	}
	return n
}

func liftIdentityCmd(identity string) *wire.Command {
	return &wire.Command{Kind: &wire.Command_LiftRevocation{LiftRevocation: &wire.LiftRevocation{Identity: identity, IssuedUs: 5}}}
}

func TestSettingsChangeOnlyInTheFirstCell(t *testing.T) {
	first, other := newSettingsCells(t)
	keyQuota := func(prefix string, bytes uint64) *wire.Command {
		return &wire.Command{
			Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{KeyQuota: &wire.KeyQuota{Prefix: prefix, Bytes: bytes}}},
		}
	}
	for _, cmd := range []*wire.Command{
		rotateCmd(2, "2", 0), createAPITokenCmd("a", 1, "", 0), createAPITokenCmd("b", 2, "", 0), revokeAPITokenCmd(1),
		keyQuota("a", 1), keyQuota("b", 2), keyQuota("a", 0), makeTokenCmd(1, "", second), useTokenCmd(1, "n", 1),
		revokeCmd("", "ada", 5, 0), revokeCmd("", "ada", 7, 0), revokeCmd("", "eve", 5, 0), liftIdentityCmd("eve"), setTrustCmd(1), lockOutCmd(2, 3, 9),
		{Kind: &wire.Command_SetLease{SetLease: &wire.SetLease{LeaseUs: wire.LeaseUSMax}}},
		commandOf(&wire.SetLimits{Access: wire.NewAccessRules(map[string]string{wire.RuleAudience: "shop"}, "ada")}),
		commandOf(&wire.SetLimits{Tuning: &wire.Tuning{TargetVoters: 5, Spread: new(false)}}),
		{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{RedisBudget: 7, IdentityQuota: &wire.Quota{Sessions: 1}, AddressQuota: &wire.Quota{Bytes: 2}}}},
	} {
		other.apply(wire.Code_OTHER_CELL, cmd)
		first.apply(wire.Code_OK, cmd)
		other.copyFrom(first)
		got, want := proto.CloneOf(other.s.Settings()), proto.CloneOf(first.s.Settings())
		for _, g := range append(got.Keys, want.Keys...) { // they are in each cell's own log time
			g.MadeUs, g.ReplacedUs = 0, min(g.ReplacedUs, 1)
		}
		if !proto.Equal(got, want) {
			t.Fatalf("after %v the copy is %v, want %v", cmd, got, want)
		}
	}
}

// P7: neither a delayed record nor a delayed range gives access back.
func TestStaleSettingsGiveNoAccess(t *testing.T) {
	first, other := newSettingsCells(t)
	first.apply(wire.Code_OK, createAPITokenCmd("a", 1, "", 0), revokeCmd("", "eve", 5, 0))
	other.copyFrom(first)
	first.apply(wire.Code_OK, liftIdentityCmd("eve"))
	staleRecord, staleRange := first.record(), first.rangesFor(other, 0)
	first.apply(wire.Code_OK, revokeAPITokenCmd(1), revokeCmd("", "eve", 6, 0))
	other.copyFrom(first)

	other.apply(wire.Code_OK, staleRecord)
	other.apply(wire.Code_RETRY, staleRange)
	if other.s.APITokenByHash(hash32(1)) != nil || !other.s.Revoked("s", "eve", 6) {
		t.Errorf("tokens %v, revocations %v", other.s.APITokens(), other.s.Revocations("", "", 10))
	}
}

func TestCopiedTokenExpiresOnTime(t *testing.T) {
	const hour = uint64(time.Hour / time.Microsecond)
	first, other := newSettingsCells(t)
	syncTime := func(replaces, offset int64) *wire.Command {
		return &wire.Command{Kind: &wire.Command_SyncTime{SyncTime: &wire.SyncTime{ReplacesUs: replaces, OffsetUs: offset, Several: true}}}
	}
	other.apply(wire.Code_OK, syncTime(0, other.born))

	// The other cell is down for an hour. It copies a record of half that age before its log time jumps.
	first.wait(hour / 2)
	first.apply(wire.Code_OK, createAPITokenCmd("short", 1, "", hour/4), createAPITokenCmd("long", 2, "", hour))
	other.apply(wire.Code_OK, first.record(), syncTime(other.born, other.born+int64(hour)))
	other.wait(hour/2 - second)
	if list := other.s.APITokens(); len(list) != 1 || list[0].Name != "long" {
		t.Fatalf("a second before the expiry: %v", list)
	}
	other.wait(second)
	expired := other.s.APITokens()
	first.apply(wire.Code_OK, rotateCmd(2, "2", 0)) // the first cell's log time lags
	other.apply(wire.Code_OK, first.record())
	if len(expired) > 0 || len(other.s.APITokens()) > 0 {
		t.Errorf("after the expiry: %v; after another copy: %v", expired, other.s.APITokens())
	}
}

func TestRevocationsAreCopiedInRanges(t *testing.T) {
	first, other := newSettingsCells(t)
	var cmds []*wire.Command
	for i := range 100 {
		cmds = append(cmds, revokeCmd("", fmt.Sprint("user", i), 5, uint64(i%2)*second))
	}
	first.apply(wire.Code_OK, cmds...)
	other.apply(wire.Code_OK, first.record())
	expect := &wire.Command{
		Kind: &wire.Command_ExpectSlots{ExpectSlots: &wire.ExpectSlots{Handoff: &wire.Handoff{Generation: 1, Target: 1, Count: 1}}},
	}
	other.apply(wire.Code_RETRY, expect)
	if other.s.Cells().RevocationsDifferingFrom(make([]uint64, len(other.s.Cells().RevocationSums())), 0) != nil {
		t.Error("an outdated cell offers its revocations")
	}
	if n := other.copyFrom(first); n < 2 || other.s.RevocationCount() != 100 {
		t.Fatalf("%d commands have copied %d revocations", n, other.s.RevocationCount())
	}

	other.apply(wire.Code_OK, expect)
	first.apply(wire.Code_OK, revokeCmd("", "eve", 5, 0))
	other.apply(wire.Code_OK, first.record())
	other.apply(wire.Code_RETRY, expect) // also in the middle of a handoff
	if ranges := first.rangesFor(other, 0).GetCopyRoster().GetRevocations(); len(ranges) != 1 {
		t.Errorf("one change takes %d ranges", len(ranges))
	}
	first.wait(second)
	other.copyFrom(first)
	if other.s.RevocationCount() != 51 {
		t.Errorf("%d revocations after 50 of 101 have lapsed", other.s.RevocationCount())
	}

	// A range with too many records ends early, and the next range continues it.
	head := first.s.RevocationRange(0, math.MaxUint64, 20)
	tail := first.s.RevocationRange(head.Last+1, math.MaxUint64, 100)
	if len(head.Revocations) != 20 || len(tail.Revocations) != 31 || !isValidRevocationRange(head) || !isValidRevocationRange(tail) {
		t.Errorf("the ranges are %v and %v", head, tail)
	}
}
