package application

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

func TestBadPayloadRunsNoHandler(t *testing.T) {
	double, runs := baton.Method[int, int]("double"), 0
	run(t, func(mux *handlers.Mux) {
		handlers.Handle(mux, double, func(_ *handlers.Tx, n int) (int, error) { runs++; return 2 * n, nil })
	}, func(t *testing.T, a *app) {
		s := a.open("s")
		for _, payload := range []string{"", `"1"`, "1 2", "{"} {
			_, err := s.Call(t.Context(), "double", []byte(payload))
			wantCode(t, err, baton.CodeBadPayload)
		}
		if got := batontest.Call(s, double, 21); got != 42 || runs != 1 {
			t.Errorf("got %d after %d runs", got, runs)
		}
		_, err := baton.Method[int, string]("double").Call(t.Context(), s, 1)
		wantCode(t, err, baton.CodeBadPayload)
		wantCode(t, a.try(s, func(tx *handlers.Tx) error {
			_, err := handlers.Key[int]("k").Get(tx)
			if err = errors.Join(err, tx.Put("k", []byte("text"))); err == nil {
				_, err = handlers.Key[int]("k").Get(tx)
			}
			return err
		}), baton.CodeBadPayload)
	})
}

func TestProtobufCodec(t *testing.T) {
	type text = *wrapperspb.StringValue
	swap := baton.Method[text, text]("swap").WithCodec(baton.Protobuf)
	key, pushes := handlers.Key[text]("k").WithCodec(baton.Protobuf), baton.Topic[text]("texts").WithCodec(baton.Protobuf)
	run(t, func(mux *handlers.Mux) {
		handlers.Handle(mux, swap, func(tx *handlers.Tx, v text) (text, error) {
			old, err := key.Get(tx)
			return old, errors.Join(err, key.Set(tx, v), pushes.Push(tx, v), baton.Topic[int]("text").Push(tx, 1))
		})
	}, func(t *testing.T, a *app) {
		s := a.open("s")
		batontest.Call(s, swap, wrapperspb.String("one"))
		old, pushed := batontest.Call(s, swap, wrapperspb.String("two")), batontest.Received(s, pushes)
		if old.GetValue() != "one" || len(pushed) != 2 || pushed[1].GetValue() != "two" {
			t.Errorf("the old value is %v, the pushes are %v", old, pushed)
		}
	})
}

// A handler that outlasts the time limit changes nothing, even if it then succeeds.
func TestHandlerTimeLimit(t *testing.T) {
	stuck := baton.Method[none, none]("stuck")
	run(t, func(mux *handlers.Mux) {
		handlers.HandleRead(mux, stuck, func(v *handlers.View, _ none) (none, error) { <-v.Context().Done(); return none{}, nil })
	}, func(t *testing.T, a *app) {
		s := a.open("s")
		wantCode(t, a.try(s, func(tx *handlers.Tx) error {
			time.Sleep(server.HandlerTimeoutDefault + time.Second)
			return note(tx, "late")
		}), baton.CodeHandlerTimeout)
		_, err := stuck.Query(t.Context(), s, none{})
		wantCode(t, err, baton.CodeHandlerTimeout)
		a.wantJournal("s")
	})
}
