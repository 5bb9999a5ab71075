package locate

import (
	"context"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
)

// newRouter returns the Router of the only worker of a log, whose replica stays empty.
func newRouter(t *testing.T) (*Router, *memlog.Log) {
	log := memlog.New(memlog.Config{})
	t.Cleanup(log.Close)
	res := log.Commit(
		&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte("cluster")}}},
		&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{Id: "a", Name: "a", Nonce: []byte("nonce")}}},
	)
	self := &wire.Owner{Worker: "a", Incarnation: res[1].GetEpoch()}
	return New(t.Context(), Config{
		Self:    func() *wire.Owner { return self },
		Serving: func() bool { return true },
		View:    log.NewPausedReplica().View,
		Propose: log.ProposeWait,
		Assign: func(context.Context, string) (*wire.Location, error) {
			return nil, wire.Errorf(wire.Code_NO_TARGET, "no worker")
		},
		Clock: env.OSClock{},
		Spawn: func(f func()) { go f() },
	}), log
}

func mustOpen(t *testing.T, r *Router, id string) {
	t.Helper()
	res, err := r.Open(
		t.Context(),
		&wire.OpenSession{Session: id, Nonce: []byte(id), SecretHash: []byte("hash"), TtlUs: uint64(time.Hour.Microseconds())},
	)
	if err != nil || res.GetCode() != wire.Code_OK {
		t.Fatal(res, err)
	}
}

// Only the log says that a session does not exist. All other failures can be retried.
func TestFindFails(t *testing.T) {
	r, log := newRouter(t)
	mustOpen(t, r, "s")
	want := func(why, session string, code wire.Code) {
		t.Helper()
		if _, err := r.Find(t.Context(), session); wire.CodeOf(err) != code {
			t.Errorf("%s: %v, want %v", why, err, code)
		}
	}
	want("the replica lacks the session", "s", wire.Code_OK)
	want("no such session", "other", wire.Code_UNKNOWN_SESSION)
	remove := log.Inject(memlog.Any, memlog.Refuse(wire.Code_OVERLOADED))
	want("the log is overloaded", "other", wire.Code_RETRY)
	remove()
	log.Commit(
		&wire.Command{Kind: &wire.Command_FenceWorker{FenceWorker: &wire.FenceWorker{Id: "a", Incarnation: r.cfg.Self().GetIncarnation()}}},
	)
	want("no worker can own it", "s", wire.Code_RETRY)
}

func TestStoppingNodeServesNoOtherCell(t *testing.T) {
	r, _ := newRouter(t)
	r.cfg.Serving = func() bool { return false }
	_, locateErr := r.ServeLocate(t.Context(), &wire.LocateReq{Session: "s"})
	_, openErr := r.ServeOpen(t.Context(), &wire.OpenSession{Session: "s"})
	if wire.CodeOf(locateErr) != wire.Code_UNAVAILABLE || wire.CodeOf(openErr) != wire.Code_UNAVAILABLE {
		t.Error(locateErr, openErr)
	}
}
