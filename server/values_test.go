package server_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

func TestValuesThatWouldChangeAreNotStored(t *testing.T) {
	type object = map[string]any
	bad := object{"id": int64(1234567890123456789)}
	method := baton.Method[object, struct{}]("method")
	refusals := 0
	expectRefusals := func(errs ...error) {
		for _, err := range errs {
			refusals++
			if baton.CodeOf(err) != baton.CodeBadPayload {
				t.Errorf("write %d: %v", refusals, err)
			}
		}
	}
	newMux := func() *handlers.Mux {
		mux := handlers.NewMux()
		run := func(t *handlers.TaskCtx, _ object) (object, error) {
			expectRefusals(t.Checkpoint(bad))
			return bad, nil
		}
		task := handlers.Task(mux, "task", run, func(_ *handlers.Tx, _ object, err error) error {
			t.Errorf("the task has ended with %v, instead of being held", err)
			return nil
		})
		mux.Handle("write", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
			_, err := handlers.List[object]("list").Append(tx, bad)
			expectRefusals(err, handlers.Key[object]("key").Set(tx, bad), handlers.Map[object]("map").Set(tx, "a", bad))
			expectRefusals(method.Send(tx, "s", bad), task.Start(tx, bad), task.Resolve(tx, "wait", bad))
			return nil, task.Start(tx, nil)
		})
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		if _, err := c.Open("ada", baton.OpenOptions{ID: "s"}).Call(t.Context(), "write", nil); err != nil {
			t.Fatal(err)
		}
		c.AwaitTasks("s")
		if held := c.FailedWork("s"); refusals != 7 || held != 1 {
			t.Errorf("%d writes were tried, and %d tasks are held for their result", refusals, held)
		}
	})
}

func TestOlderTypeKeepsFieldsOfNewerType(t *testing.T) {
	type older struct{ Name string }
	type newer struct{ Name, Phone string }
	var hasUpgrade atomic.Bool
	newMux := func() *handlers.Mux {
		mux := handlers.NewMux()
		if hasUpgrade.Load() {
			mux.SetStateVersion(1, func(tx *handlers.Tx, _ uint32) error {
				return errors.Join(handlers.List[older]("list").Set(tx, 1, older{"d"}), handlers.Key[older]("key").Set(tx, older{"d"}))
			})
		}
		mux.Handle("newer", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
			v := newer{"a", "555"}
			_, err := handlers.List[newer]("list").Append(tx, v)
			return nil, errors.Join(err, handlers.Key[newer]("key").Set(tx, v), handlers.Map[newer]("map").Set(tx, "a", v))
		})
		mux.Handle("older", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
			v := older{"b"}
			return nil, errors.Join(
				handlers.List[older](
					"list",
				).Set(tx, 1, v),
				handlers.Key[older]("key").Set(tx, v),
				handlers.Map[older]("map").Set(tx, "a", v),
			)
		})
		mux.Handle("delete", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
			key, items := handlers.Key[older]("key"), handlers.Map[older]("map")
			key.Delete(tx)
			_, err := items.Delete(tx, "a")
			return nil, errors.Join(err, key.Set(tx, older{"c"}), items.Set(tx, "a", older{"c"}))
		})
		mux.Handle("drop", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
			return nil, errors.Join(handlers.List[any]("list").Set(tx, 1, nil), handlers.List[older]("list").Set(tx, 1, older{"c"}))
		})
		mux.Handle("read", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
			a, keyErr := handlers.Key[newer]("key").Get(tx)
			b, _, mapErr := handlers.Map[newer]("map").Get(tx, "a")
			c, _, listErr := handlers.List[newer]("list").Get(tx, 1)
			return []byte(a.Name + a.Phone + b.Name + b.Phone + c.Name + c.Phone), errors.Join(keyErr, mapErr, listErr)
		})
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		s := c.Open("ada", baton.OpenOptions{ID: "s"})
		for _, step := range [][2]string{{"newer", "a555a555a555"}, {"older", "b555b555b555"}, {"delete", "ccb555"}, {"drop", "ccc"}} {
			if _, err := s.Call(t.Context(), step[0], nil); err != nil {
				t.Fatal(err)
			}
			if reply, err := s.Call(t.Context(), "read", nil); string(reply.Payload) != step[1] {
				t.Errorf("after %s: %s, %v", step[0], reply.Payload, err)
			}
		}

		if _, err := s.Call(t.Context(), "newer", nil); err != nil {
			t.Fatal(err)
		}
		hasUpgrade.Store(true)
		for range 3 { // a node restarts with the new build, and later gets the session
			c.CrashOwner("s")
		}
		if reply, err := s.Call(t.Context(), "read", nil); string(reply.Payload) != "da555d" {
			t.Errorf("after the upgrade: %s, %v", reply.Payload, err)
		}
	})
}

// addPayment adds a workflow that gets a receipt from the given source, waits, and returns the receipt.
func addPayment[Receipt any](mux *handlers.Mux, source string, paid Receipt, done func(Receipt, error)) {
	charge := baton.Method[struct{}, Receipt]("charge")
	handlers.HandleInternal(mux, charge, func(*handlers.Tx, struct{}) (Receipt, error) { return paid, nil })
	task := handlers.Task(mux, "pay", func(t *handlers.TaskCtx, _ int) (r Receipt, err error) {
		switch source {
		case "step":
			r, err = handlers.Step(t, "charge", func(context.Context, string) (Receipt, error) { return paid, nil })
		case "commit":
			r, err = handlers.Commit(t, "charge", charge, struct{}{})
		case "wait":
			r, _, err = handlers.WaitFor[Receipt](t, "charge", time.Hour)
		}
		if err != nil {
			return r, err
		}
		return r, handlers.Sleep(t, "pause", time.Hour)
	}, func(_ *handlers.Tx, r Receipt, err error) error {
		done(r, err)
		return nil
	})
	mux.Handle("start", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		return nil, errors.Join(task.Start(tx, 0), task.Resolve(tx, "charge", paid))
	})
}

func TestRenamedFieldHoldsWorkflow(t *testing.T) {
	type older struct{ ID string }
	type newer struct{ Ref string }
	for _, source := range []string{"step", "commit", "wait"} {
		t.Run(source, func(t *testing.T) {
			var isRenamed, hasEnded atomic.Bool
			newMux := func() *handlers.Mux {
				mux := handlers.NewMux()
				if isRenamed.Load() {
					addPayment(mux, source, newer{"r"}, func(r newer, err error) { t.Errorf("the task has ended with %v, %v", r, err) })
				} else {
					addPayment(mux, source, older{"r"}, func(r older, _ error) { hasEnded.Store(r.ID == "r") })
				}
				return mux
			}
			batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
				if _, err := c.Open("ada", baton.OpenOptions{ID: "s"}).Call(t.Context(), "start", nil); err != nil {
					t.Fatal(err)
				}
				c.AwaitTasks("s")
				for _, renamed := range []bool{true, false} {
					isRenamed.Store(renamed)
					for range 3 {
						c.CrashOwner("s")
					}
					c.Advance(time.Hour)
					if hasEnded.Load() == renamed {
						t.Errorf("the field is renamed: %v; the task has ended: %v", renamed, hasEnded.Load())
					}
				}
			})
		})
	}
}

// failingCodec is JSON, except that it decodes no string while isBroken is set.
type failingCodec struct {
	baton.Codec
	isBroken *atomic.Bool
}

func (c failingCodec) Unmarshal(data []byte, v any) error {
	if _, isString := v.(*string); isString && c.isBroken.Load() {
		return errors.New("not a string")
	}
	return c.Codec.Unmarshal(data, v)
}

func TestResultThatDoesNotDecodeIsKept(t *testing.T) {
	var isBroken, hasEnded atomic.Bool
	isBroken.Store(true)
	newMux := func() *handlers.Mux {
		mux := handlers.NewMux()
		run := func(*handlers.TaskCtx, int) (string, error) { return "r", nil }
		task := handlers.Task(mux, "pay", run, func(_ *handlers.Tx, out string, err error) error {
			if out != "r" || err != nil {
				t.Errorf("the result is %q, %v", out, err)
			}
			hasEnded.Store(true)
			return nil
		}, handlers.TaskCodec(failingCodec{baton.JSON, &isBroken}))
		mux.Handle("start", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, task.Start(tx, 0) })
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		if _, err := c.Open("ada", baton.OpenOptions{ID: "s"}).Call(t.Context(), "start", nil); err != nil {
			t.Fatal(err)
		}
		c.Advance(time.Hour)
		if n := c.FailedWork("s"); n != 1 {
			t.Fatalf("%d failures are kept", n)
		}
		isBroken.Store(false)
		if err := c.RetryFailures("s"); err != nil || !hasEnded.Load() {
			t.Errorf("the retry has not ended the task: %v", err)
		}
	})
}
