package cli

import (
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

func TestFinalizeFailsIfNoNodeWasUpgraded(t *testing.T) {
	const former, present = wire.FeatureLevel - 1, wire.FeatureLevel
	for u, want := range map[admin.Upgrade]wire.Code{
		{From: former, To: former}:   wire.Code_WRONG_VERSION,
		{From: former, To: present}:  wire.Code_OK,
		{From: present, To: present}: wire.Code_OK,
	} {
		if got := wire.CodeOf(checkFinalLevel(u)); got != want {
			t.Errorf("%+v gives %v, want %v", u, got, want)
		}
	}
}
