package server

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// The director gets the application's reason and delay, and the next offer reaches the application again.
func TestDeferMoveReachesTheDirector(t *testing.T) {
	t.Parallel()
	responses := []Confirmation{DeferMove("a round is running", 3*time.Second), AcceptMove()}
	m := &moveConfirmer{
		self: "n1", nameOf: strings.ToUpper, stalled: func() bool { return false },
		app: func(context.Context, MoveOffer) Confirmation {
			next := responses[0]
			responses = responses[1:]
			return next
		},
	}
	offer := &wire.MoveOffer{Session: "game", Source: &wire.Owner{Worker: "n1"}, Target: &wire.Owner{Worker: "n2"}}
	for _, want := range []*wire.MoveAnswer{
		{Verdict: wire.Verdict_VERDICT_DEFER, Reason: "a round is running", AfterUs: 3e6},
		{Verdict: wire.Verdict_VERDICT_ACCEPT},
	} {
		resp, err := m.confirmMoves(t.Context(), &wire.ConfirmReq{Offers: []*wire.MoveOffer{offer}})
		if err != nil || !proto.Equal(resp.GetAnswers()[0], want) {
			t.Errorf("got %v, %v; want %v", resp, err, want)
		}
	}
}
