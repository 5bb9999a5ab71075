package store

import (
	"bytes"
	"encoding/binary"
	"reflect"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
)

// In all tests of this package, the first engine of a testStore has summaries of logins, and the second has none.

// summaryMemory returns the buckets of the store's summaries, with their unused bytes.
func (h *harness) summaryMemory() (memory [][]byte) {
	field := reflect.ValueOf(h.s.Reader)
	for _, name := range []string{"resident", "tables", "summaries", "buckets"} {
		field = field.Elem().FieldByName(name)
	}
	for i := range field.Len() {
		bucket := field.Index(i).Bytes()
		memory = append(memory, bucket[:cap(bucket)])
	}
	return memory
}

func holdsBytes(memory [][]byte, secret []byte) bool {
	return bytes.Contains(bytes.Join(memory, nil), secret)
}

// TestSummaryHoldsNothingThatWasRemoved also looks into the memory that the summaries have given back (P10).
func TestSummaryHoldsNothingThatWasRemoved(t *testing.T) {
	const user, field = "a secret user", "a secret field"
	ofLogin := [][]byte{[]byte(user), []byte(field), []byte(loginID), verifierOf("first")}
	for name, c := range map[string]struct {
		remove  func(*harness)
		secrets [][]byte
	}{
		"a logout": {func(h *harness) { h.ok(h.logoutCmd("first", user)) }, ofLogin},
		"an expiry": {func(h *harness) {
			h.tick(2 * ttl)
			h.ok(h.expireCmd(loginID))
		}, ofLogin},
		"the end of a site's logins": {func(h *harness) { h.ok(endSiteCmd(&wire.EndSiteLogins{}, "first")) }, ofLogin},
		"a new user and cookie": {
			func(h *harness) { h.ok(h.saveCmd(save{"first", "second", user, "", "2", nil})) },
			[][]byte{[]byte(user), []byte(field), verifierOf("first")},
		},
	} {
		for _, later := range [][]string{nil, {"other", "further", "last"}} { // these make the buckets grow
			h := newHarness(t)
			h.ok(h.saveCmd(save{newCookie: "first", user: user, value: "a secret value", fields: []*wire.Change{put("f", field)}}))
			former := h.summaryMemory()
			if holdsBytes(former, []byte("a secret value")) {
				t.Error("a summary has the value")
			}
			for _, secret := range c.secrets {
				if !holdsBytes(former, secret) {
					t.Fatalf("the summary lacks %q", secret)
				}
			}
			h.visit(later...)
			c.remove(h)
			for _, secret := range c.secrets {
				if holdsBytes(former, secret) || holdsBytes(h.summaryMemory(), secret) {
					t.Errorf("after %s the summaries hold %q", name, secret)
				}
			}
		}
	}
}

// The digest of a request tells something about the value that it has stored.
func TestErasureRemovesLapsedRecordsFromSummaries(t *testing.T) {
	h := newHarness(t)
	create := h.saveCmd(save{newCookie: "first", user: "ada", value: "1"})
	create.GetSaveLogin().Value.TtlUs = wire.TTLNeverUS
	digest := binary.AppendUvarint(nil, create.GetSaveLogin().GetRecord().GetDigest())
	h.ok(create)
	h.tick(2 * state.RecordLifeUS)
	if !holdsBytes(h.summaryMemory(), digest) {
		t.Fatal("the summary lacks the record")
	}
	h.erase(0)
	if holdsBytes(h.summaryMemory(), digest) || !h.s.HasSession(loginID) {
		t.Error("the summary has the record, or the login has ended")
	}
}

func TestSummaryFollowsItsLoginToAnotherCell(t *testing.T) {
	w := newTwoCells(t)
	source, target := &harness{t: t, s: w.from.s}, &harness{t: t, s: w.to.s}
	apply := func(c *testCell, cmd *wire.Command) *wire.Result {
		t.Helper()
		results, _ := c.s.Apply(c.s.Index()+1, &wire.Entry{TimeUs: c.entryUS, Commands: []*wire.Command{cmd}})
		if results[0].Code != wire.Code_OK {
			t.Fatalf("%v: %v", cmd, results[0])
		}
		return results[0]
	}
	apply(w.from, source.saveCmd(save{newCookie: "first", user: "a secret user", value: "1"}))
	apply(w.from, commandOf(&wire.ExportUnowned{Handoff: w.handoff, Sessions: []string{loginID}}))
	if holdsBytes(source.summaryMemory(), []byte("a secret user")) {
		t.Error("the source has kept the summary")
	}
	for _, page := range readParcels(w.from.s, w.handoff, 1<<20, loginID) {
		apply(w.to, commandOf(page))
	}
	target.index++ // for another idempotency key
	res := apply(w.to, target.saveCmd(save{"first", "", "a secret user", "a secret user", "2", nil}))
	if res.GetReply().GetCode() != wire.Code_OK || res.Duplicate || w.to.s.LoginSummaries().Hits != 1 {
		t.Errorf("a save in the target has the result %v, and the summaries are %+v", res, w.to.s.LoginSummaries())
	}
	checkInvariants(t, w.to.s)
}

// summarizingEngine counts the reads of headers.
type summarizingEngine struct {
	*storetest.Engine
	headerReads int
}

func (*summarizingEngine) SummaryBytes() int { return 1 << 20 }

func TestSaveReadsItsLoginOnlyIfItKeepsTheValue(t *testing.T) {
	engine := &summarizingEngine{}
	engine.Engine = storetest.NewEngine(func(key []byte) { engine.headerReads += asInt(key[0] == state.Sessions.ID) })
	s, h := mustOpen(engine), &harness{t: t}
	apply := func(c *wire.Command) (headerReads int) {
		engine.headerReads = 0
		h.index++
		s.Apply(h.index, &wire.Entry{Commands: []*wire.Command{c}})
		return engine.headerReads
	}
	apply(commandOf(&wire.InitCluster{ClusterId: []byte("cluster"), FeatureLevel: wire.FeatureLevel}))
	apply(h.saveCmd(save{newCookie: "first", user: "ada", value: "1"}))
	tab, large := []*wire.Change{put("tab", "x")}, strings.Repeat("x", state.PackedBytesMax)
	for _, step := range []struct {
		what  string
		save  save
		reads int
		value string
	}{
		{"a change", save{"first", "", "ada", "ada", "2", nil}, 0, "2"},
		{"a change with a field", save{"first", "", "ada", "ada", "3", tab}, 0, "3"},
		{"a rotation", save{"first", "second", "ada", "ada", "4", nil}, 0, "4"},
		{"a new user", save{"second", "", "ada", "bob", "5", nil}, 0, "5"},
		{"a refused save", save{"first", "", "bob", "bob", "6", nil}, 1, "5"},
		{"a value that leaves the header", save{"second", "", "bob", "bob", large, nil}, 1, large},
		{"a value that returns", save{"second", "", "bob", "bob", "7", nil}, 0, "7"},
	} {
		cmd := h.saveCmd(step.save)
		if reads, repeatReads := apply(cmd), apply(cmd); reads != step.reads || repeatReads != 0 {
			t.Errorf("%s reads the header %d times, and its repeat %d times; want %d and 0", step.what, reads, repeatReads, step.reads)
		}
		if value := s.StoredLogin(s.Header(loginID)).GetValue().GetData(); string(value) != step.value {
			t.Errorf("after %s the value is %q", step.what, value)
		}
	}
}

// No command can store or return a login without its value, also one that its author has not meant for summaries.
func TestRecalledLoginKeepsItsValue(t *testing.T) {
	h := newHarnessWithLogin(t)
	h.edit(func(tx *state.Tx) {
		tx.RecallLogin(loginID)
		if value := tx.StoredLogin(tx.Edit(loginID)).GetValue().GetData(); string(value) != "1" {
			t.Errorf("the recalled login has the value %q", value)
		}
	})
	h.expectOutcome("a refused save", h.saveCmd(save{"other", "", "ada", "ada", "2", nil}), wire.LoginRefused, "ada 1")

	tx := h.s.machine.Begin(h.index+1, 0)
	tx.RecallLogin(loginID)
	defer func() {
		if recover() == nil {
			t.Error("a header without its value was encoded")
		}
	}()
	state.Sessions.Encode(tx.Edit(loginID))
}
