package erasure

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

// TestMain runs a command of baton if it is given one, so that the nodes are built like the test.
func TestMain(m *testing.M) {
	if len(os.Args) < 2 || strings.HasPrefix(os.Args[1], "-") {
		os.Exit(m.Run())
	}
	cli.Main(newMux(), cli.Configure(func(c *server.Config) error {
		c.Authorize = func(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
			return handlers.Identity{Name: string(r.Credentials)}, nil
		}
		return nil
	}))
}

// input is that of all methods.
type input struct {
	Name  string `json:"name,omitempty"` // of a key, an alarm, a task or a receiver
	Value string `json:"value,omitempty"`
	// Result is the result of a task, or the text of its error.
	Result string `json:"result,omitempty"`
}

func method(name string) baton.TypedMethod[input, string] { return baton.Method[input, string](name) }

var (
	list  = handlers.List[string]("list")
	items = handlers.Map[string]("map")
	news  = baton.Topic[string]("news")
	echo  = baton.Stream[string, string, string]("echo-stream")
)

// countWork counts the alarms, messages and tasks that have taken effect, in the key "done".
func countWork(tx *handlers.Tx) error {
	_, err := tx.Incr("done", 1)
	return err
}

func newMux() *handlers.Mux {
	mux := handlers.KV()
	handle := func(name string, h func(*handlers.Tx, input) error) {
		handlers.Handle(mux, method(name), func(tx *handlers.Tx, in input) (string, error) { return "", h(tx, in) })
	}
	handlers.Handle(mux, method("reply"), func(tx *handlers.Tx, in input) (string, error) { return in.Value, countWork(tx) })
	handle("fail", func(_ *handlers.Tx, in input) error { return baton.AppError("refused", in.Value) })

	handle("append", func(tx *handlers.Tx, in input) error {
		_, err := list.Append(tx, in.Value)
		return err
	})
	handlers.HandleRead(mux, method("first"), func(v *handlers.View, _ input) (string, error) {
		item, _, err := list.Get(v, 1)
		return item, err
	})
	handle("replace-first", func(tx *handlers.Tx, in input) error { return list.Set(tx, 1, in.Value) })
	handle("trim", func(tx *handlers.Tx, _ input) error {
		_, err := list.Trim(tx, 2)
		return err
	})
	handle("set-item", func(tx *handlers.Tx, in input) error { return items.Set(tx, in.Name, in.Value) })
	handle("delete-item", func(tx *handlers.Tx, in input) error {
		_, err := items.Delete(tx, in.Name)
		return err
	})
	handle("clear", func(tx *handlers.Tx, _ input) error { return errors.Join(list.Clear(tx), items.Clear(tx)) })

	handle("set-listing", func(tx *handlers.Tx, in input) error {
		return tx.SetListing(handlers.Listing{Tags: strings.Fields(in.Name), Summary: in.Value})
	})

	handle("publish", func(tx *handlers.Tx, in input) error { return news.Push(tx, in.Value) })
	handle("whisper", func(tx *handlers.Tx, in input) error { return news.Push(tx.To(in.Name), in.Value) })
	mux.OnJoin(func(*handlers.Tx, handlers.Member) error { return nil })
	mux.OnLeave(func(*handlers.Tx, handlers.Member) error { return nil })

	handle("send", func(tx *handlers.Tx, in input) error { return method("receive").Send(tx, in.Name, in) })
	handle("receive", func(tx *handlers.Tx, _ input) error { return countWork(tx) })

	handlers.HandleStream(mux, echo, handlers.StreamHooks[string, string, string]{
		Open: func(_ *handlers.Tx, s *handlers.Stream[string], text string) error { return s.Send(text) },
	})

	handleAlarms(mux, handle)
	handleTasks(mux, handle)
	return mux
}

func handleAlarms(mux *handlers.Mux, handle func(string, func(*handlers.Tx, input) error)) {
	handle("alarm-now", func(tx *handlers.Tx, in input) error { return tx.SetAlarm(in.Name, time.Now(), []byte(in.Value)) })
	handle("alarm-later", func(tx *handlers.Tx, in input) error {
		return tx.SetAlarm(in.Name, time.Now().Add(time.Hour), []byte(in.Value))
	})
	handle("cancel-alarm", func(tx *handlers.Tx, in input) error {
		tx.CancelAlarm(in.Name)
		return nil
	})
	mux.OnAlarm(func(tx *handlers.Tx, name string, _ []byte) error {
		if text, fails := strings.CutPrefix(name, "fail-"); fails {
			return errors.New(strings.ToUpper(text))
		}
		return countWork(tx)
	})
}

func handleTasks(mux *handlers.Mux, handle func(string, func(*handlers.Tx, input) error)) {
	tasks := map[string]func(*handlers.TaskCtx, input) (string, error){
		"finish": func(_ *handlers.TaskCtx, in input) (string, error) { return strings.ToUpper(in.Result), nil },
		"give-up": func(_ *handlers.TaskCtx, in input) (string, error) {
			return "", handlers.Permanent(errors.New(strings.ToUpper(in.Result)))
		},
		"emit": func(t *handlers.TaskCtx, in input) (string, error) { return "", t.Emit(strings.ToUpper(in.Result)) },
		"checkpoint": func(t *handlers.TaskCtx, in input) (string, error) {
			return "", t.Checkpoint(strings.ToUpper(in.Result))
		},
	}
	for name, run := range tasks {
		task := handlers.Task(mux, name, run, func(tx *handlers.Tx, _ string, _ error) error { return countWork(tx) })
		handle("task-"+name, func(tx *handlers.Tx, in input) error { return task.WithKey(in.Name).Start(tx, in) })
	}
}
