package application

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
)

// kept returns what a client makes of the outputs that a session keeps for a task.
func kept(task handlers.TypedTask[int], from handlers.Source) (values []string, err error) {
	for after, more := uint64(0), true; more && err == nil; {
		var page []baton.Output[json.RawMessage]
		page, more, err = task.Output(from, after)
		for _, o := range page {
			values = values[:o.Index]
			if !o.Discard {
				values = append(values, string(o.Value))
			}
		}
		after += uint64(len(page))
	}
	return values, err
}

func TestOutputIsKeptUntilTheTaskEnds(t *testing.T) {
	var c counter
	run(t, func(mux *handlers.Mux) {
		c.task = handlers.Task(mux, "count", count, func(tx *handlers.Tx, _ string, _ error) error {
			values, err := kept(c.task, tx)
			return errors.Join(err, note(tx, "%s", values))
		})
	}, func(t *testing.T, a *app) {
		s := a.open("s")
		want := func(values ...string) {
			t.Helper()
			a.do(s, func(tx *handlers.Tx) error {
				got, err := kept(c.task, tx)
				if !slices.Equal(got, values) {
					t.Errorf("the session has %v, want %v", got, values)
				}
				return err
			})
		}
		a.do(s, c.start(8))
		a.Advance(5500 * time.Millisecond)
		want("0", "1", "2", "3", "4")
		a.CrashOwner("s")
		a.do(s, func(tx *handlers.Tx) error {
			page, _, err := c.task.Output(tx, 5)
			if len(page) == 0 || !page[0].Discard || page[0].Index != 3 {
				t.Errorf("the second attempt begins with %+v", page)
			}
			return err
		})
		a.Move("s")
		a.AwaitTasks("s")
		a.wantJournal("s", "[0 1 2 3 4 5 6 7]")
		want()

		a.do(s, c.start(8))
		a.Advance(2500 * time.Millisecond)
		want("0", "1")
		a.do(s, func(tx *handlers.Tx) error {
			c.task.Cancel(tx)
			return c.task.Start(tx, 8)
		})
		want()
	})
}

// A client that comes late reads the outputs in pages, each of which fits in a reply.
func TestClientReadsOutputsAsLargeAsAValue(t *testing.T) {
	var c counter
	largest := strings.Repeat("<", wire.ValueBytesMax-2)
	run(t, c.register(func(task *handlers.TaskCtx, n int) (string, error) {
		wantCode(t, task.Emit(json.RawMessage(`"x`+largest+`"`)), baton.CodeValueTooLarge)
		for range n {
			if err := task.Emit(json.RawMessage(`"` + strings.Repeat("x", len(largest)) + `"`)); err != nil {
				return "", err
			}
		}
		<-task.Done()
		return "", task.Err()
	}), func(t *testing.T, a *app) {
		s := a.open("s")
		a.do(s, c.start(3))
		a.Advance(time.Second)
		var page struct {
			Outputs       []baton.Output[string]
			Next          int
			More, Running bool
		}
		for i := range 3 {
			reply, err := s.Query(t.Context(), wire.OutputMethod, fmt.Appendf(nil, `{"task":"count","after":%d}`, page.Next))
			if err := errors.Join(err, json.Unmarshal(reply.Payload, &page)); err != nil {
				t.Fatal(err)
			}
			if len(page.Outputs) != 1 || len(page.Outputs[0].Value) != len(largest) || page.Next != i+1 || page.More != (i < 2) ||
				!page.Running {
				t.Fatalf("page %d has %d outputs; next %d, more %t, running %t", i, len(page.Outputs), page.Next, page.More, page.Running)
			}
		}
	})
}

func TestTaskCallsItsSessionUntilItIsCancelled(t *testing.T) {
	var c counter
	var proceed chan none
	var late, reserved error
	run(t, func(mux *handlers.Mux) {
		mux.HandleInternal("step", func(tx *handlers.Tx, payload []byte) ([]byte, error) {
			values, err := kept(c.task, tx)
			return payload, errors.Join(err, note(tx, "%s after %s", payload, values))
		})
		c.register(func(task *handlers.TaskCtx, n int) (string, error) {
			if n == 0 {
				<-proceed
				_, late = task.Call(task, "step", []byte("late"))
				return "", late
			}
			_, reserved = task.Call(task, wire.TaskReportMethod, nil)
			_, _ = task.Emit(1), task.Emit(2)
			reply, err := task.Call(task, "step", []byte("call"))
			return string(reply.Payload), err
		})(mux)
	}, func(t *testing.T, a *app) {
		proceed = make(chan none)
		s := a.open("s")
		a.do(s, c.start(1))
		a.AwaitTasks("s")
		a.do(s, c.start(0))
		a.do(s, func(tx *handlers.Tx) error { c.task.Cancel(tx); return nil })
		close(proceed)
		a.Advance(time.Second)
		a.wantJournal("s", "call after [1 2]", "call ok")
		wantCode(t, late, baton.CodeTaskSuperseded)
		wantCode(t, reserved, baton.CodeBadRequest)
	})
}
