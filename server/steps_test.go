package server_test

import (
	"bytes"
	"context"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// lineWatcher is the output of a log. It calls found when a line has the text.
type lineWatcher struct {
	text  string
	found func()
}

func (w lineWatcher) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(w.text)) {
		w.found()
	}
	return len(line), nil
}

// The task has one attempt, so it would fail if the node's end cut off a step.
func TestStoppingNodeWaitsForOneStep(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t)
	steps, ended := make(chan string, 4), make(chan error, 1)
	stopping, noteStopping := context.WithCancel(ctx)
	defer noteStopping()
	var attempts atomic.Int64
	newConfig := func(dir string) server.Config {
		mux := handlers.NewMux()
		flow := handlers.Task(mux, "flow", func(task *handlers.TaskCtx, _ int) (_ int, err error) {
			attempts.Add(1)
			for _, name := range []string{"first", "second"} {
				_, err = handlers.Step(task, name, func(context.Context, string) (int, error) {
					steps <- name
					<-stopping.Done()
					return 0, nil
				})
			}
			return 0, err
		}, func(_ *handlers.Tx, _ int, err error) error {
			ended <- err
			return nil
		}, handlers.TaskAttempts(1))
		mux.Handle("start", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, flow.Start(tx, 0) })
		log := slog.New(slog.NewTextHandler(lineWatcher{"waiting for tasks to finish", noteStopping}, nil))
		return server.Config{Data: dir, Mux: mux, Log: log}
	}

	dir := t.TempDir()
	node, err := server.Open(ctx, newConfig(dir))
	rig.Must(t, err)
	defer node.Close()
	_, _, err = node.OpenSession(ctx, server.SessionOptions{ID: "s"})
	rig.Must(t, err)
	_, err = node.Call(ctx, "s", "start", nil)
	rig.Must(t, err)
	<-steps
	rig.Must(t, node.Shutdown(ctx))
	if len(steps) != 0 || attempts.Load() != 1 {
		t.Fatalf("the stopping node has begun %d further steps and %d further attempts", len(steps), attempts.Load()-1)
	}

	node, err = server.Open(ctx, newConfig(dir))
	rig.Must(t, err)
	defer node.Close()
	rig.Eventually(t, "the task ends", func() bool { return len(ended) == 1 })
	rig.Must(t, <-ended)
	if len(steps) != 1 || <-steps != "second" {
		t.Error("the next start has not run exactly the second step")
	}
}
