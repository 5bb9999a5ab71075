package keyread

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// TestRenameWritesBothKeys: a read of the new name waits, too.
func TestRenameWritesBothKeys(t *testing.T) {
	k := &keyWrites{}
	rename := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_RENAME, Key: []byte("old"), Args: [][]byte{[]byte("new")}}
	k.trackWrites([]*wire.Command{{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Ops: []*wire.KeyOp{rename}}}}}, nil)
	if !k.hasPendingWrite([]byte("old")) || !k.hasPendingWrite([]byte("new")) || k.hasPendingWrite([]byte("other")) {
		t.Errorf("writes of %d keys are under way, want old and new", len(k.last))
	}
}

// TestReadOfStuckWriteGivesUp: without a leader writes wait. The reads of their keys must not pile up.
func TestReadOfStuckWriteGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Clock: env.OSClock{}})
		s.Start(leaderless{ctx: t.Context()}, peer.NewServices())
		ops := []*wire.KeyOp{{Kind: wire.KeyOpKind_KEY_OP_KIND_GET, Key: []byte("k")}}
		s.TrackWrites([]*wire.Command{{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Ops: ops}}}}, func([]*wire.Result, error) {})
		err := errors.New("the read still waits")
		s.QueryKeys(&wire.KeyQuery{Ops: ops}, func(_ *wire.KeyAnswer, e error) { err = e })
		time.Sleep(KeyPatience + time.Second)
		synctest.Wait()
		if wire.CodeOf(err) != wire.Code_UNAVAILABLE {
			t.Error(err)
		}
	})
}

// leaderless is a group without a leader.
type leaderless struct {
	Group
	ctx context.Context
}

func (g leaderless) Context() context.Context                     { return g.ctx }
func (g leaderless) LeaderRoute() (context.Context, bool, string) { return g.ctx, false, "" }

func (leaderless) GoUnlessClosing(fn func()) bool {
	go fn()
	return true
}
