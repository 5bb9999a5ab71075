package cluster

import (
	"log/slog"
	"testing"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
)

// A new leader serves only after check has returned nil.
func TestLeaderServesAlthoughTheLevelWithholdsItsTimeReport(t *testing.T) {
	k := &timeKeeper{view: fsm.New(nil).View, log: slog.New(slog.DiscardHandler)}
	readings := clockReadings{voters: []string{"n1"}, offsets: map[string]wallOffset{"n1": {}}}
	for refusal, want := range map[wire.Code]wire.Code{wire.Code_UPGRADE_NOT_FINAL: wire.Code_OK, wire.Code_NOT_LEADER: wire.Code_NOT_LEADER} {
		commits := 0
		err := k.check(readings, func([]*wire.Command) ([]*wire.Result, error) {
			commits++
			return nil, wire.Errorf(refusal, "refused")
		})
		if commits != 1 || wire.CodeOf(err) != want {
			t.Errorf("after %d commits that failed with %v: %v", commits, refusal, err)
		}
	}
}
