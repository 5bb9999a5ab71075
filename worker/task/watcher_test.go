package task

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

func TestIdleAttemptIsCheckedOnlyAfterEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var views atomic.Int32
		replica := store.New()
		r := NewRunner(Config{Clock: env.OSClock{}, View: func(read func(*state.Reader)) {
			views.Add(1)
			read(replica.Reader)
		}})
		ctx, cancel := context.WithCancelCause(t.Context())
		defer r.watcher.add(ctx, cancel, &handler.TaskAttempt{Session: "s", Index: 1})()
		time.Sleep(time.Hour)
		r.CheckAttempts("other")
		time.Sleep(time.Hour)
		r.CheckAttempts("s")
		r.CheckAttempts("")
		time.Sleep(time.Hour)
		if views.Load() != 2 || ctx.Err() != nil {
			t.Errorf("an attempt that the replica has yet to see was checked %d times, and has the error %v", views.Load(), ctx.Err())
		}
	})
}
