package recovery

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
)

// noNetwork reaches no node. It calls onDial for each attempt.
type noNetwork struct {
	env.Network
	onDial func()
}

func (n noNetwork) Dial(context.Context, string) (net.Conn, error) {
	n.onDial()
	return nil, errors.New("no route")
}

func TestEnrolFails(t *testing.T) {
	token := pkitest.Node(t, "n1").NewJoinToken().Text()
	addrs := []string{"a:1", "b:1"}
	for _, c := range []struct {
		name      string
		cfg       EnrolConfig
		want      wire.Code
		wantDials int
	}{
		{"no address", EnrolConfig{Token: token, Name: "n4"}, wire.Code_BAD_REQUEST, 0},
		{"a malformed token", EnrolConfig{Token: "x", Name: "n4", Addrs: addrs}, wire.Code_BAD_REQUEST, 0},
		{"a reserved name", EnrolConfig{Token: token, Name: "ca", Addrs: addrs}, wire.Code_BAD_REQUEST, 0},
		{"no node responds", EnrolConfig{Token: token, Name: "n4", Addrs: addrs}, wire.Code_UNAVAILABLE, len(addrs)},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		var dials int
		c.cfg.PKI = t.TempDir()
		c.cfg.Network = noNetwork{onDial: func() {
			if dials++; dials == len(addrs) {
				cancel()
			}
		}}
		err := Enrol(ctx, c.cfg)
		cancel()
		if wire.CodeOf(err) != c.want || dials != c.wantDials || pki.Enrolled(c.cfg.PKI, c.cfg.Name) {
			t.Errorf("%s: got %v after %d dials, want %v after %d", c.name, err, dials, c.want, c.wantDials)
		}
	}
}
