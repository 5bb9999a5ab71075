package operator

import (
	"context"
	"encoding/json"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/server/upgradecheck"
	"github.com/baton-cluster/baton/test/rig"
)

// testLevels is a cell that is one level below this build.
type testLevels struct {
	hasBegun bool
	obstacle *wire.Error
	isFinal  atomic.Bool
}

func (l *testLevels) Check(context.Context) (cluster.Readiness, error) {
	return cluster.Readiness{From: wire.FeatureLevel - 1, To: wire.FeatureLevel, HasBegun: l.hasBegun, Obstacle: l.obstacle}, nil
}

func (l *testLevels) Complete(context.Context) error {
	l.isFinal.Store(true)
	return nil
}

func TestFinalizeWaitsForFollowers(t *testing.T) {
	t.Parallel()
	var leader testLevels
	var isFollowerFinal atomic.Bool
	_, client := startOperators(t, func(_ *testLog, cfg *Config) {
		cfg.Levels = &leader
		if cfg.ID == "n2" {
			cfg.CatchUp = func(context.Context) error {
				isFollowerFinal.Store(leader.isFinal.Load())
				return nil
			}
		}
	})
	u, err := client.FinalizeUpgrade(t.Context())
	rig.Must(t, err)
	if u.To != wire.FeatureLevel || !isFollowerFinal.Load() {
		t.Errorf("%+v; the follower has the level: %v", u, isFollowerFinal.Load())
	}
}

func TestChecksStopOnlyAnUpgradeThatHasNotBegun(t *testing.T) {
	t.Parallel()
	needsAudience := upgradecheck.Rules{{Level: wire.FeatureLevel, Find: func(s upgradecheck.Settings) []upgradecheck.Problem {
		if s.Limits.Access[wire.RuleAudience] != "" {
			return nil
		}
		return []upgradecheck.Problem{{What: "no audience", Remedy: "set one"}}
	}}}
	differ := wire.Errorf(wire.Code_CONDITION_FAILED, "the replicas differ")
	for _, c := range []struct {
		levels  *testLevels
		rules   upgradecheck.Rules
		refusal string
	}{
		{&testLevels{obstacle: differ}, nil, "the replicas differ"},
		{&testLevels{}, needsAudience, "no audience: set one"},
		{&testLevels{obstacle: differ, hasBegun: true}, needsAudience, ""},
	} {
		_, client := startOperators(t, func(_ *testLog, cfg *Config) { cfg.Levels, cfg.UpgradeRules = c.levels, c.rules })
		_, err := client.FinalizeUpgrade(t.Context())
		if c.refusal == "" {
			rig.Must(t, err)
		} else if wire.CodeOf(err) != wire.Code_CONDITION_FAILED || !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("got %v, want %q", err, c.refusal)
		}
		if isFinal := c.levels.isFinal.Load(); isFinal != (c.refusal == "") {
			t.Errorf("with the refusal %q, the upgrade is final: %v", c.refusal, isFinal)
		}
	}
}

func TestForwardedRequestWithUnknownOptionIsRefused(t *testing.T) {
	t.Parallel()
	var peers *peer.Peers
	log, _ := startOperators(t, func(_ *testLog, cfg *Config) { peers = cfg.Roster.Peers })
	fence := admin.Method[json.RawMessage, struct{}](admin.MethodFence)
	for request, want := range map[string]wire.Code{
		`{"node": "n9"}`:                  wire.Code_UNKNOWN_WORKER,
		`{"node": "n9", "dry_run": true}`: wire.Code_BAD_REQUEST,
	} {
		_, err := forward(t.Context(), peers, log.addrs["n1"], fence, json.RawMessage(request))
		wantCode(t, err, want)
	}
}
