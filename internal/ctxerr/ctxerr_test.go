package ctxerr

import (
	"context"
	"errors"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestWrap(t *testing.T) {
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	noLeader := wire.Errorf(wire.Code_UNAVAILABLE, "no leader")
	for name, c := range map[string]struct {
		ctx     context.Context
		err     error
		matches bool
	}{
		"interrupted":   {cancelled, noLeader, true},
		"untyped":       {cancelled, errors.New("the socket was closed"), true},
		"context lasts": {t.Context(), noLeader, false},
		"final refusal": {cancelled, wire.AppError("funds", ""), false},
		"success":       {cancelled, nil, false},
	} {
		got := Wrap(c.ctx, c.err)
		if errors.Is(got, context.Canceled) != c.matches || !errors.Is(got, c.err) || wire.CodeOf(got) != wire.CodeOf(c.err) {
			t.Errorf("%s: %v became %#v", name, c.err, got)
		}
	}
}
