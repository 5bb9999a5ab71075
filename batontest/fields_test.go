package batontest_test

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

type (
	oldPayment struct{ Cents int }
	newPayment struct {
		Cents    int
		Discount int `json:",omitzero"`
	}
)

var (
	discounted = newPayment{1000, 300}
	bookNew    = baton.Method[newPayment, none]("book")
	payBy      = baton.Method[string, none]("pay")
	listBooked = baton.Method[none, []string]("booked")
)

// newLedgerMux returns a build that reads payments as a P. Whatever P is, the call "pay" hands it a discounted payment by
// the route that it names, as a newer build would.
func newLedgerMux[P any]() *handlers.Mux {
	mux := handlers.NewMux()
	booked := handlers.Key[[]string]("booked")
	book := func(tx *handlers.Tx, p P, failure error) error {
		_, err := booked.Update(tx, func(all []string) []string { return append(all, fmt.Sprint(p, tx.Sender())) })
		return cmp.Or(failure, err)
	}
	handlers.HandleRead(mux, listBooked, func(v *handlers.View, _ none) ([]string, error) { return booked.Get(v) })
	bookOwn := baton.Method[P, none]("book")
	handlers.Handle(mux, bookOwn, func(tx *handlers.Tx, p P) (none, error) { return none{}, book(tx, p, nil) })
	mux.OnAlarmFailure(func(*handlers.Tx, string, []byte, error) error { return nil })
	mux.OnUndeliverable(func(tx *handlers.Tx, m handlers.Message, _ error) error {
		p, err := bookOwn.DecodeRequest(m.Payload)
		return book(tx, p, err)
	})

	echo := func(_ *handlers.TaskCtx, p P) (P, error) { return p, nil }
	input := handlers.Task(mux, "input", echo, book)
	result := handlers.Task(mux, "result", echo, book)
	mux.Use(func(next handlers.Invoker) handlers.Invoker {
		return func(r handlers.Request) ([]byte, error) {
			if r.Kind == handlers.KindTask && r.Method == "result" {
				return baton.JSON.Marshal(discounted)
			}
			if r.Kind == handlers.KindTask && r.Method == "input" {
				r.Payload, _ = baton.JSON.Marshal(discounted)
			}
			return next(r)
		}
	})
	checkpoint := handlers.Task(mux, "checkpoint", func(t *handlers.TaskCtx, p P) (P, error) {
		if ok, err := t.Resume(&p); ok || err != nil {
			return p, err
		}
		return p, cmp.Or(t.Checkpoint(discounted), errors.New("try again"))
	}, book)
	commit := handlers.Task(mux, "commit", func(t *handlers.TaskCtx, _ P) (none, error) {
		return handlers.Commit(t, "book", bookNew, discounted)
	}, func(*handlers.Tx, none, error) error { return nil })

	tasks := map[string]handlers.TypedTask[P]{"input": input, "result": result, "checkpoint": checkpoint, "commit": commit}
	handlers.Handle(mux, payBy, func(tx *handlers.Tx, route string) (none, error) {
		switch route {
		case "message":
			return none{}, bookNew.Send(tx, "ledger", discounted)
		case "plain message":
			return none{}, bookNew.Send(tx, "ledger", newPayment{Cents: 5})
		case "returned message":
			return none{}, bookNew.Send(tx, "nobody", discounted)
		}
		return none{}, tasks[route].Start(tx, *new(P))
	})
	return mux
}

// ledgers is a cluster with the sessions "ledger" and "cart", which begins with the build that lacks discounts.
type ledgers struct {
	*batontest.Cluster
	t        *testing.T
	isNew    atomic.Bool
	sessions map[string]*baton.Session
}

func runLedgers(t *testing.T, test func(*ledgers)) {
	l := &ledgers{sessions: map[string]*baton.Session{}}
	newMux := func() *handlers.Mux {
		if l.isNew.Load() {
			return newLedgerMux[newPayment]()
		}
		return newLedgerMux[oldPayment]()
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		l.Cluster = c
		l.t = t
		for _, id := range []string{"ledger", "cart"} {
			l.sessions[id] = c.Open("ada", baton.OpenOptions{ID: id, TTL: time.Hour}).Session
		}
		test(l)
	})
}

func (l *ledgers) pay(session, route string) {
	if _, err := payBy.Call(l.t.Context(), l.sessions[session], route); err != nil {
		l.t.Fatal(err)
	}
}

func (l *ledgers) deploy() {
	l.isNew.Store(true)
	l.RestartNodes()
	l.Advance(2 * time.Minute)
}

func (l *ledgers) want(failed int, booked ...string) {
	l.t.Helper()
	got, err := listBooked.Call(l.t.Context(), l.sessions["ledger"], none{})
	if n := l.FailedWork("ledger"); err != nil || n != failed || !slices.Equal(got, booked) {
		l.t.Fatalf("booked %q (%v) with %d failures, want %q with %d", got, err, n, booked, failed)
	}
}

func TestWorkWithUnknownFieldWaitsForADeploy(t *testing.T) {
	for _, route := range []string{"input", "checkpoint", "commit", "result"} {
		t.Run(route, func(t *testing.T) {
			runLedgers(t, func(l *ledgers) {
				l.pay("ledger", route)
				l.Advance(time.Minute)
				l.want(1)
				l.deploy()
				l.want(0, "{1000 300}")
			})
		})
	}
}

func TestMessageWithUnknownFieldKeepsItsPlace(t *testing.T) {
	runLedgers(t, func(l *ledgers) {
		l.pay("cart", "message")
		l.pay("cart", "plain message")
		l.Advance(time.Minute)
		l.want(1)
		l.deploy()
		l.want(0, "{1000 300}cart", "{5 0}cart")
	})
}

func TestWorkWithUnknownFieldIsKept(t *testing.T) {
	for route, sender := range map[string]string{"result": "", "message": "ledger", "returned message": ""} {
		t.Run(route, func(t *testing.T) {
			runLedgers(t, func(l *ledgers) {
				l.pay("ledger", route)
				l.pay("cart", "plain message")
				l.Advance(time.Minute)
				if l.RetryFailures("ledger") == nil {
					l.t.Error("the old build has applied the work")
				}
				l.want(1, "{5}cart")
				l.deploy()
				if err := l.RetryFailures("ledger"); err != nil {
					l.t.Error(err)
				}
				l.want(0, "{5}cart", "{1000 300}"+sender)
			})
		})
	}
}

func TestStreamDataKeepsUnknownFields(t *testing.T) {
	newMux := func() *handlers.Mux {
		mux := handlers.NewMux()
		handlers.HandleStream(mux, song, handlers.StreamHooks[none, string, string]{
			Open: func(_ *handlers.Tx, s *handlers.Stream[string], _ none) error {
				var p newPayment
				if err := cmp.Or(s.SetData(discounted), s.SetData(&oldPayment{5}), s.Data(&p)); err != nil {
					return err
				}
				return s.Send(fmt.Sprint(p))
			},
		})
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		s, err := song.Open(t.Context(), c.Open("ada", baton.OpenOptions{TTL: time.Hour}).Session, none{})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := s.Recv(t.Context()); got != "{5 300}" {
			t.Errorf("the data is %s (%v)", got, err)
		}
	})
}
