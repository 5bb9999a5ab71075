package task

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

func TestSlowCommitsStopLargeOutputs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var accepted atomic.Int64
		emit := func(a *Attempt) ([]byte, error) {
			err := a.Emit(a.Input)
			accepted.Add(int64(len(a.Input)))
			return nil, err
		}
		commit := make(chan struct{})
		r := NewRunner(Config{
			Tasks: map[string]*Definition{"emit": {TaskPolicy: handler.TaskPolicy{Timeout: time.Hour}, Run: emit}},
			Call: func(context.Context, string, string, []byte) ([]byte, error) {
				<-commit
				return nil, nil
			},
			View: func(func(*state.Reader)) {}, Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler),
		})
		start := func(output string) int64 {
			r.Start(handler.TaskAttempt{Name: "emit", Input: []byte(strconv.Quote(output))}, func() {})
			synctest.Wait()
			return accepted.Load()
		}
		var large int64
		for range 20 {
			large = start(strings.Repeat("x", 500<<10))
		}
		if all := start("token"); large > nodeBacklogHigh || all == large {
			t.Errorf("without a commit, Emit has accepted %d bytes of large outputs, and %d of a token", large, all-large)
		}
		close(commit)
		synctest.Wait()
		if left := r.backlog.Load(); left != 0 {
			t.Errorf("after the commits, the backlog has %d bytes", left)
		}
	})
}
