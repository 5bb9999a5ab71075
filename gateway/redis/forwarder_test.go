package redis

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// In a rolling restart one node is down, one has lost its feed, and the third may wait for an election. A gap would
// close all subscribers, so the forwarder waits for the third node, but not until commands fail.
func TestForwarderAcceptsNoGapDuringAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		f := NewForwarder(ctx, func(_ context.Context, _ time.Duration, req *wire.KeyForwardReq) (*wire.KeyForwardResp, error) {
			if req.GetPoll().GetAcceptGap() {
				stop()
			}
			return nil, errGap
		}, nil)
		f.position.Store(1)
		began := time.Now()
		f.Run(nil, slog.New(slog.DiscardHandler))
		if waited := time.Since(began); waited < 2*time.Second || f.outage.Load() {
			t.Errorf("a gap was accepted after %v", waited)
		}
	})
}
