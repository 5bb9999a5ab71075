package batontest_test

import (
	"cmp"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

type (
	orderBook[P any] struct{ Open, Shipped map[string]P }
	revenue          struct{ Sum, Orders int }
)

// An older build must not move a struct without the field that it does not declare, but it may remove it.
func TestOlderBuildLosesNoFieldInAMove(t *testing.T) {
	draft, placed := handlers.Key[oldPayment]("draft"), handlers.Key[oldPayment]("placed")
	open, history := handlers.Map[oldPayment]("open"), handlers.List[oldPayment]("history")
	book := handlers.Key[orderBook[oldPayment]]("book")
	var charge handlers.TypedTask[oldPayment]
	take := func(tx *handlers.Tx) oldPayment {
		p, _ := draft.Get(tx)
		draft.Delete(tx)
		return p
	}
	changeBook := func(tx *handlers.Tx, change func(b orderBook[oldPayment])) error {
		_, err := book.Update(tx, func(b orderBook[oldPayment]) orderBook[oldPayment] { change(b); return b })
		return err
	}
	moves := map[string]func(tx *handlers.Tx) error{
		"to a key":    func(tx *handlers.Tx) error { return placed.Set(tx, take(tx)) },
		"changed":     func(tx *handlers.Tx) error { return placed.Set(tx, oldPayment{take(tx).Cents + 1}) },
		"into an any": func(tx *handlers.Tx) error { return handlers.Key[any]("placed").Set(tx, []any{take(tx)}) },
		"to a message": func(tx *handlers.Tx) error {
			return baton.Method[oldPayment, none]("book").Send(tx, "ledger", take(tx))
		},
		"to a task": func(tx *handlers.Tx) error { return charge.Start(tx, take(tx)) },
		"from a page to a list": func(tx *handlers.Tx) error {
			page, _ := open.Read(tx, handlers.Range{})
			_, err := history.Append(tx, page.Items[0].Value)
			return cmp.Or(err, open.Clear(tx))
		},
		"within a value": func(tx *handlers.Tx) error {
			return changeBook(tx, func(b orderBook[oldPayment]) { b.Shipped["7"] = b.Open["7"]; delete(b.Open, "7") })
		},
	}
	others := map[string]func(tx *handlers.Tx) error{
		"removed": func(tx *handlers.Tx) error {
			return handlers.Key[revenue]("revenue").Set(tx, revenue{take(tx).Cents, 1})
		},
		"removed entry": func(tx *handlers.Tx) error {
			return changeBook(tx, func(b orderBook[oldPayment]) { delete(b.Open, "7") })
		},
		"added entry": func(tx *handlers.Tx) error {
			return changeBook(tx, func(b orderBook[oldPayment]) { b.Open["8"] = oldPayment{1} })
		},
		"changed in place": func(tx *handlers.Tx) error { p, _ := draft.Get(tx); return draft.Set(tx, oldPayment{p.Cents + 1}) },
		"dropped by its code": func(tx *handlers.Tx) error {
			p, _ := draft.Get(tx)
			return cmp.Or(handlers.Key[any]("draft").Set(tx, nil), placed.Set(tx, p))
		},
	}
	fill, run := baton.Method[none, none]("fill"), baton.Method[string, none]("run")
	newMux := func() *handlers.Mux {
		mux := handlers.NewMux()
		charge = handlers.Task(mux, "charge",
			func(*handlers.TaskCtx, oldPayment) (none, error) { return none{}, nil }, func(*handlers.Tx, none, error) error { return nil })
		handlers.Handle(mux, fill, func(tx *handlers.Tx, _ none) (none, error) {
			b := orderBook[newPayment]{map[string]newPayment{"7": discounted}, map[string]newPayment{"1": {Cents: 5}}}
			return none{}, cmp.Or(handlers.Key[newPayment]("draft").Set(tx, discounted),
				handlers.Map[newPayment]("open").Set(tx, "7", discounted), handlers.Key[orderBook[newPayment]]("book").Set(tx, b))
		})
		handlers.Handle(mux, run, func(tx *handlers.Tx, name string) (none, error) {
			if moves[name] != nil {
				return none{}, moves[name](tx)
			}
			return none{}, others[name](tx)
		})
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		try := func(name string) error {
			s := c.Open("ada", baton.OpenOptions{TTL: time.Hour}).Session
			if _, err := fill.Call(t.Context(), s, none{}); err != nil {
				t.Fatal(err)
			}
			_, err := run.Call(t.Context(), s, name)
			return err
		}
		for name := range moves {
			if err := try(name); baton.CodeOf(err) != baton.CodeBadPayload {
				t.Errorf("%s: %v, want bad_payload", name, err)
			}
		}
		for name := range others {
			if err := try(name); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}
