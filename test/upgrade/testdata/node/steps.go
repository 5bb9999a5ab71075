package main

import (
	"context"
	"os"
	"time"

	"github.com/baton-cluster/baton/server"
)

const build = "this build"

// addOrder adds the order as a workflow, whose first step is the release's whole task, and the method "approve".
func addOrder(mux *server.Mux) {
	order := addTask(mux, "order", func(t *server.TaskCtx, file string) (string, error) {
		if _, err := os.Stat(file); err != nil { // outside the step, so that the release's task outlasts the upgrade
			return "", err
		}
		result, err := server.Step(t, "export", func(context.Context, string) (string, error) { return export(t, file) })
		if err != nil {
			return "", err
		}
		approver, _, err := server.WaitFor[string](t, "approval", time.Hour)
		return result + ", approved by " + approver, err
	})
	mux.Handle("approve", func(tx *server.Tx, approver []byte) ([]byte, error) {
		return nil, order.Resolve(tx, "approval", string(approver))
	})
}
