package server_test

import (
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

func TestSoleNodeBeginsTasksWhileItWaitsToStop(t *testing.T) {
	t.Parallel()
	ctx, began, finish := rig.Context(t), make(chan struct{}, 16), make(chan struct{})
	c := startCluster(t, testcluster.Options{Size: 1, Mux: func() *handlers.Mux {
		mux := handlers.NewMux()
		work := handlers.Task(mux, "work", func(task *handlers.TaskCtx, _ string) (string, error) {
			began <- struct{}{}
			select {
			case <-finish:
			case <-task.Done():
			}
			return "", nil
		}, func(*handlers.Tx, string, error) error { return nil })
		mux.Handle("start", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, work.Start(tx, "") })
		return mux
	}})
	client, stopped := c.Client(c.User...), make(chan error, 1)
	for i := range 4 {
		if i == 1 {
			go func() { stopped <- c.Nodes[0].Shutdown(ctx) }()
		}
		s, err := client.Open(ctx, baton.OpenOptions{})
		rig.Must(t, err)
		_, err = s.Call(ctx, "start", nil)
		rig.Must(t, err)
		select {
		case <-began:
		case err := <-stopped:
			t.Fatalf("the node has stopped before task %d began: %v", i, err)
		}
	}
	op := c.Admin()
	rig.Eventually(t, "the status shows the stop", func() bool {
		st, err := op.Status(ctx)
		return err == nil && st.Nodes[0].Stopping
	})
	close(finish)
	rig.Must(t, <-stopped)
}
