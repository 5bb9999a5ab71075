package access

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/auth"
)

// P7: the target of a move may lag, or have lost its leader. It then extends no grant, but ends that of a refused user.
func TestRefusalCountsAtATargetThatLags(t *testing.T) {
	const formerUS = 1 << 60
	for refusal, wantUS := range map[error]int64{nil: formerUS, errors.New("banned"): 1} {
		a := NewAuthorizer(AuthorizerConfig{
			Authorize: func(context.Context, auth.Request) (handlers.Identity, error) {
				return handlers.Identity{Name: "eve"}, refusal
			},
			ConfirmState: func(ctx context.Context) error {
				<-ctx.Done()
				return wire.Errorf(wire.Code_UNAVAILABLE, "no leader")
			},
			Identity: pkitest.Node(t, "n1"),
			Wall:     time.Now,
		})
		g := a.renewForMove(t.Context(), AuthRequest{}, &wire.Grant{Identity: "eve", ExpiresUs: formerUS})
		if g.GetExpiresUs() != wantUS {
			t.Errorf("after the answer %v, the grant expires at %d, want %d", refusal, g.GetExpiresUs(), wantUS)
		}
	}
}
