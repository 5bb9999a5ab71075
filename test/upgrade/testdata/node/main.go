// Command node is a node with the tasks "export" and "order". It is built with release.go inside the release's tree, and
// with steps.go in this tree.
//
// Each task has a method of its name that starts it, and stores its result or its error's code at the key of its name.
// Its input is the path of a file. Its attempts fail until that file exists, as if another system were down.
package main

import (
	"errors"
	"os"
	"strings"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/server"
)

// export returns which build has run its first attempt, and whether the idempotency key has stayed.
func export(t *server.TaskCtx, file string) (string, error) {
	checkpoint := "begun by " + build + " with " + t.IdempotencyKey()
	resumed, err := t.Resume(&checkpoint)
	if err == nil && !resumed {
		err = t.Checkpoint(checkpoint)
	}
	_, down := os.Stat(file)
	return strings.Replace(checkpoint, t.IdempotencyKey(), "this key", 1), errors.Join(err, down)
}

func addTask(mux *server.Mux, name string, run func(*server.TaskCtx, string) (string, error)) server.TypedTask[string] {
	done := func(tx *server.Tx, result string, err error) error {
		if err != nil {
			result = baton.CodeOf(err).String()
		}
		return tx.Put(name, []byte(result))
	}
	task := server.Task(mux, name, run, done, server.TaskAttempts(1000))
	mux.Handle(name, func(tx *server.Tx, file []byte) ([]byte, error) { return nil, task.Start(tx, string(file)) })
	return task
}

func main() {
	mux := server.KV()
	addTask(mux, "export", export)
	addOrder(mux)
	cli.Main(mux)
}
