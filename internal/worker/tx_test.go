package worker

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestScan compares pages of a Scan with the sorted keys of a map, whatever of the state is
// committed, written by earlier calls of the batch, or by this one.
func TestScan(t *testing.T) {
	key := rapid.StringMatching(`[ab]{1,4}`)
	rapid.Check(t, func(t *rapid.T) {
		act := newActivation(&wire.SessionRow{}, 0)
		tx := &Tx{over: newOverlay(act, 2)}
		want := map[string]string{}
		for layer := range 3 {
			for _, k := range rapid.SliceOfN(key, 0, 12).Draw(t, "keys") {
				v := fmt.Sprint(k, layer)
				want[k] = v
				switch {
				case layer == 0:
					act.applyChange(&wire.Change{Key: k, Value: []byte(v)})
				case rapid.Bool().Draw(t, "delete"):
					tx.Delete(k)
					delete(want, k)
				default:
					if err := tx.Put(k, []byte(v)); err != nil {
						t.Fatal(err)
					}
				}
			}
			if layer == 1 {
				tx.keepWrites()
			}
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
				for k, v := range (&View{tx: tx}).Scan(prefix, after) {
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

// TestKeptTx: a goroutine that goes on after its handler has returned must reach neither the
// writes of the next call, which stand in the same maps, nor the state.
func TestKeptTx(t *testing.T) {
	w := newWorld(t, "a")
	var kept *Tx
	var view *View
	w.mux.Handle("keep", func(tx *Tx, _ []byte) ([]byte, error) {
		kept = tx
		return nil, tx.Put("k", []byte("v"))
	})
	w.mux.HandleRead("look", func(v *View, _ []byte) ([]byte, error) {
		view = v
		return nil, nil
	})
	w.mux.Handle("next", func(tx *Tx, _ []byte) ([]byte, error) {
		_, swapped := kept.CompareAndSet("late", nil, []byte("x"))
		_, counted := kept.Incr("late", 1)
		for _, err := range []error{kept.Put("late", nil), kept.Push(nil), swapped, counted} {
			if wire.CodeOf(err) != wire.Code_BAD_REQUEST {
				t.Errorf("a late write: %v", err)
			}
		}
		_, read := kept.Get("k")
		_, viewed := view.Get("k")
		if read || viewed || kept.Delete("k") {
			t.Error("a kept transaction still reads or deletes")
		}
		for k := range kept.Scan("", "") {
			t.Errorf("a late scan finds %q", k)
		}
		_, late := tx.Get("late")
		_, had := tx.Get("k")
		return fmt.Append(nil, late, had), nil
	})
	act, wk := newActivation(&wire.SessionRow{}, 0), w.workers["a"]
	over := newOverlay(act, 3)
	var reply *wire.Reply
	for _, method := range []string{"keep", "look", "next"} {
		r := &request{method: method}
		tx := &Tx{w: wk, batch: &batch{}, over: over, caller: &r.caller}
		reply = tx.runHandler(r)
		if method == "next" && len(tx.changes()) > 0 {
			t.Errorf("committed with the next call: %v", tx.changes())
		}
	}
	if got := string(reply.GetPayload()); got != "false true" {
		t.Errorf("the next call sees %s", got)
	}
}

// TestEmptyValueIsThere also after the log has had it.
func TestEmptyValueIsThere(t *testing.T) {
	act := newActivation(&wire.SessionRow{State: []*wire.Change{{Key: "k"}}}, 0)
	tx := &Tx{over: newOverlay(act, 1)}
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

// TestHandlersReuseMemory: a handler may write into its payload, which it gets again if it runs
// again, and may return the same memory each time.
func TestHandlersReuseMemory(t *testing.T) {
	w := newWorld(t, "a")
	memory := make([]byte, 1)
	w.mux.Handle("swap", func(_ *Tx, p []byte) ([]byte, error) {
		copy(memory, p)
		clear(p)
		return memory, nil
	})
	over := newOverlay(newActivation(&wire.SessionRow{}, 0), 3)
	one, two := &request{method: "swap", payload: []byte("1")}, &request{method: "swap", payload: []byte("2")}
	var replies []*wire.Reply
	for _, r := range []*request{one, one, two} {
		r.caller.resetForRerun()
		replies = append(replies, (&Tx{w: w.workers["a"], batch: &batch{}, over: over, caller: &r.caller}).runHandler(r))
	}
	for i, want := range []string{"1", "1", "2"} {
		if got := string(replies[i].GetPayload()); got != want {
			t.Errorf("reply %d is %q, want %q", i, got, want)
		}
	}
}

// TestApplicationErrors keep their code when they are wrapped, and in the reply that a
// retry gets from the next owner.
func TestApplicationErrors(t *testing.T) {
	w := newWorld(t, "a", "b")
	funds := wire.AppError("insufficient_funds", "")
	runs := 0
	w.mux.Handle("pay", func(*Tx, []byte) ([]byte, error) {
		runs++
		return nil, fmt.Errorf("%w: you have %d", funds, 3)
	})
	c := w.open("a", "s", false)
	seq := c.write("pay", "")
	check := func() {
		t.Helper()
		r := c.response(seq)
		err := &wire.Error{Code: r.GetCode(), Message: r.GetMessage()}
		if !r.GetSettled() || !errors.Is(err, funds) || errors.Is(err, wire.AppError("other", "")) || err.Error() != "insufficient_funds: you have 3" {
			t.Fatalf("%v", r)
		}
	}
	check()
	w.fence("a")
	c.attach("b", false)
	c.attached()
	c.request(seq, 0, "pay", "")
	check()
	if runs != 1 {
		t.Errorf("the handler ran %d times", runs)
	}
}
