package store

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// A change replaces only the fields that it has.
func TestTuning(t *testing.T) {
	h := newHarness(t)
	first := commandOf(&wire.SetLimits{Tuning: &wire.Tuning{TargetVoters: 3, Spread: new(true), UserRate: -1}})
	h.ok(first)
	h.duplicate(first)
	h.ok(commandOf(&wire.SetLimits{Tuning: &wire.Tuning{Spread: new(false)}}))
	h.ok(commandOf(&wire.SetLimits{Tuning: &wire.Tuning{TargetVoters: 5}}))
	h.ok(commandOf(&wire.SetLimits{ItemBytesMax: 1 << 20}))
	h.refuse(wire.Code_BAD_REQUEST, commandOf(&wire.SetLimits{Tuning: &wire.Tuning{SleepAfterUs: 1}}))
	want := &wire.Tuning{TargetVoters: 5, Spread: new(false), UserRate: -1}
	if got := h.s.Cluster().GetTuning(); !proto.Equal(got, want) {
		t.Errorf("the tuning is %v, want %v", got, want)
	}
}
