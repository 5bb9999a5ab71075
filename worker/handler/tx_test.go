package handler_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/handler/handlertest"
)

// hooksOnly is an application without methods.
type hooksOnly struct {
	handler.Application
	hooks handler.Hooks
}

func (a hooksOnly) Hooks() handler.Hooks { return a.hooks }

func (hooksOnly) TypeOf(string) handler.SessionType { return handler.SessionType{} }

func newOverlay(s *handlertest.Session) *handler.Overlay {
	return handler.NewOverlay(&handler.Guard{Application: hooksOnly{hooks: handler.Hooks{Alarm: true, Join: true}}}, s, 1)
}

func put(key, value string) *wire.Write {
	return &wire.Write{Changes: []*wire.Change{{Key: key, Value: []byte(value)}}}
}

func keep(t interface{ Fatal(...any) }, tx *handler.Tx) *wire.Write {
	tx.End()
	w, err := tx.Keep()
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// TestScan compares pages of a Scan with the sorted keys of a map, whatever of the state is
// committed, written by earlier calls of the batch, or by this one.
func TestScan(t *testing.T) {
	key := rapid.StringMatching(`[ab]{1,4}`)
	rapid.Check(t, func(t *rapid.T) {
		var s handlertest.Session
		var over *handler.Overlay
		var tx *handler.Tx
		want := map[string]string{}
		for layer := range 3 {
			for _, k := range rapid.SliceOfN(key, 0, 12).Draw(t, "keys") {
				v := fmt.Sprint(k, layer)
				want[k] = v
				switch {
				case layer == 0:
					s.Apply(put(k, v))
				case rapid.Bool().Draw(t, "delete"):
					tx.Delete(k)
					delete(want, k)
				default:
					if err := tx.Put(k, []byte(v)); err != nil {
						t.Fatal(err)
					}
				}
			}
			switch layer {
			case 0:
				over = newOverlay(&s)
			case 1:
				keep(t, tx)
			case 2:
				continue
			}
			tx = over.Begin(handlertest.Request())
		}
		prefix := rapid.StringMatching(`[ab]{0,2}`).Draw(t, "prefix")
		after := rapid.StringMatching(`[ab]{0,3}`).Draw(t, "after")
		var all []string
		for k, v := range want {
			if strings.HasPrefix(k, prefix) && k > after {
				all = append(all, k+"="+v)
			}
		}
		slices.Sort(all)
		views := map[string]func() []string{
			"Tx": func() (got []string) {
				for k, v := range tx.Scan(prefix, after) {
					got = append(got, k+"="+string(v))
				}
				return got
			},
			"View": func() (got []string) {
				for k, v := range tx.View().Scan(prefix, after) {
					got = append(got, k+"="+string(v))
				}
				return got
			},
		}
		for name, list := range views {
			if got := list(); !slices.Equal(got, all) {
				t.Fatalf("%s.Scan(%q, %q): %q, want %q", name, prefix, after, got, all)
			}
		}
		for k := range tx.Scan(prefix, after) { // the usual loop that writes
			tx.Delete(k)
		}
		for k := range tx.Scan(prefix, after) {
			t.Fatalf("%q is left", k)
		}
	})
}

// TestEmptyValueIsThere also after the log has made it nil.
func TestEmptyValueIsThere(t *testing.T) {
	var s handlertest.Session
	s.Apply(&wire.Write{Changes: []*wire.Change{{Key: "k"}}})
	tx := newOverlay(&s).Begin(handlertest.Request())
	for _, old := range tx.Scan("", "") {
		if same, err := tx.CompareAndSet("k", old, old); !same || err != nil {
			t.Error("the value that Scan shows is not the value")
		}
	}
	old, ok := tx.Get("k")
	if swapped, err := tx.CompareAndSet("k", old, []byte("v")); !ok || !swapped || err != nil {
		t.Error(old, ok, swapped, err)
	}
}

func TestRefusedOperationsHaveNoEffect(t *testing.T) {
	var s handlertest.Session
	s.Apply(put("text", strings.Repeat("x", wire.StateBytesMax/2)))
	tx := newOverlay(&s).Begin(handlertest.Request())
	_, notNumber := tx.Incr("text", 1)
	for i, c := range []struct {
		err  error
		want wire.Code
	}{
		{tx.Put("", nil), wire.Code_BAD_KEY},
		{tx.Put("k", make([]byte, wire.ValueBytesMax+1)), wire.Code_VALUE_TOO_LARGE},
		{tx.Put("k", make([]byte, wire.StateBytesMax/2)), wire.Code_STATE_TOO_LARGE},
		{notNumber, wire.Code_BAD_REQUEST},
		{tx.Send("other", wire.PushMethod, nil), wire.Code_BAD_REQUEST},
		{tx.SetAlarm("baton.task/t/k", time.Second, 0, nil), wire.Code_BAD_KEY},
		{tx.SetAlarm("a", 0, time.Microsecond, nil), wire.Code_BAD_REQUEST},
		{tx.StartTask("unknown", "", nil), wire.Code_BAD_REQUEST},
	} {
		if wire.CodeOf(c.err) != c.want {
			t.Errorf("operation %d: %v, want %v", i, c.err, c.want)
		}
	}
	if w := keep(t, tx); handler.EffectBytes(w) != 0 {
		t.Errorf("effects: %v", w)
	}
}

// A handler sees nothing of an earlier handler that failed, or whose effects were too large.
func TestDroppedEffectsAreInvisible(t *testing.T) {
	large := make([]byte, wire.ValueBytesMax)
	for name, drop := range map[string]func(*handler.Tx){
		"failed": (*handler.Tx).Discard,
		"too large": func(tx *handler.Tx) {
			if _, err := tx.Keep(); wire.CodeOf(err) != wire.Code_VALUE_TOO_LARGE {
				t.Errorf("Keep: %v", err)
			}
		},
	} {
		over := newOverlay(&handlertest.Session{})
		tx := over.Begin(handlertest.Request())
		err := cmp.Or(tx.Put("k", large), tx.Push(large), tx.Send("other", "m", large), tx.SetAlarm("a", 0, 0, large), tx.Close())
		if err != nil {
			t.Fatal(err)
		}
		tx.End()
		drop(tx)
		next := over.Begin(handlertest.Request())
		_, has := next.Get("k")
		if has || next.Timer(&wire.TimerID{Name: "a"}) != nil || over.IsClosing() || over.Label() != 1 || next.Put("l", large) != nil {
			t.Errorf("%s: the next handler sees its effects", name)
		}
	}
}

// A join hook sees its member, and a leave hook does not.
func TestMembersDuringHooks(t *testing.T) {
	s := &handlertest.Session{Recorded: []*wire.Member{{Id: "ada"}, {Id: "bob", Joining: true}}}
	for want, change := range map[string]*wire.MemberChange{
		"[{ada }]": nil, "[{ada } {bob }]": {Member: &wire.Member{Id: "bob"}}, "[]": {Member: &wire.Member{Id: "ada"}, Delete: true},
	} {
		over := newOverlay(s)
		over.ChangeMember(change)
		if got := fmt.Sprint(over.Begin(handlertest.Request()).View().Members()); got != want {
			t.Errorf("%v: %s, want %s", change, got, want)
		}
	}
}

// TestKeysOfTasks: a restore runs an alarm once more. The task that the alarm starts must not charge twice.
func TestKeysOfTasks(t *testing.T) {
	start := func(origin handler.Origin, seq uint64, input string) (cause uint64) {
		r := handlertest.Request()
		r.Fence.Seq, r.IsStored = seq, origin.IsStored()
		guard := &handler.Guard{Application: hooksOnly{}, Tasks: struct{ handler.TaskRunner }{}}
		tx := handler.NewOverlay(guard, &handlertest.Session{}, 1).Begin(r)
		if err := tx.StartTask("shop:charge", "", []byte(input)); err != nil {
			t.Fatal(err)
		}
		return keep(t, tx).GetTimers()[0].GetState().GetCause()
	}
	first := start(handler.FromAlarm, 1, "5")
	if start(handler.FromAlarm, 1, "5") != first {
		t.Error("the same alarm starts the same task with another key")
	}
	if start(handler.FromAlarm, 2, "5") == first || start(handler.FromAlarm, 1, "6") == first {
		t.Error("the task of another alarm, or with another input, has the same key")
	}
	if ofCall := start(handler.FromNode, 1, "5"); start(handler.FromNode, 1, "5") == ofCall {
		t.Error("two calls with one idempotency key start tasks with one key")
	}
}
