package sim

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

// TestLeaveLetsTasksFinish: a task stays on its node when its session moves, and the node waits for it.
func TestLeaveLetsTasksFinish(t *testing.T) {
	var attempts, results atomic.Int32
	install := func(_ *world, mux *handlers.Mux) {
		slow := handlers.Task(mux, "slow", func(t *handlers.TaskCtx, _ string) (string, error) {
			attempts.Add(1)
			select {
			case <-time.After(20 * time.Second):
			case <-t.Done():
			}
			return "", t.Err()
		}, func(_ *handlers.Tx, _ string, err error) error {
			if err == nil {
				results.Add(1)
			}
			return nil
		})
		mux.Handle("startSlow", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, slow.Start(tx, "") })
	}
	sceneWith(t, 1, grades["whole"], install, func(s *stage) {
		leaver := s.followers()[0]
		_, err := s.openAt("s", leaver, time.Hour).Call(s.c.within(patience), "startSlow", nil)
		rig.Must(t, err)
		time.Sleep(time.Second)
		rig.Must(t, leaver.node.Leave(s.c.within(5*time.Minute)))
		time.Sleep(time.Minute)
		if attempts.Load() != 1 || results.Load() == 0 {
			t.Errorf("%d attempts, %d results", attempts.Load(), results.Load())
		}
	})
}
