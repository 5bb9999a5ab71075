package auth

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
)

func TestGeneratedIDs(t *testing.T) {
	generated := func(level uint32) server.AuthRequest {
		return server.AuthRequest{Session: wire.GeneratedID([]byte("nonce")), GeneratedID: true, FeatureLevel: level}
	}
	allowed := []string{GeneratedIDs}
	for name, c := range map[string]struct {
		request           server.AuthRequest
		patterns, ofToken []string
		want              wire.Code
	}{
		"by default":                 {generated(3), nil, nil, wire.Code_NOT_AUTHORISED},
		"at an unknown level":        {generated(0), nil, nil, wire.Code_NOT_AUTHORISED},
		"until the upgrade is final": {generated(2), nil, nil, wire.Code_OK},
		"allowed by the operator":    {generated(3), allowed, nil, wire.Code_OK},
		"allowed by the token":       {generated(3), nil, allowed, wire.Code_OK},
		"among all ids":              {generated(3), []string{"*"}, nil, wire.Code_OK},
		"by the user's name":         {generated(3), []string{"{sub}"}, nil, wire.Code_NOT_AUTHORISED},
		"a chosen id":                {server.AuthRequest{Session: GeneratedIDs, FeatureLevel: 2}, allowed, nil, wire.Code_NOT_AUTHORISED},
	} {
		rule := &openRule{patterns: c.patterns}
		if err := rule.check(c.request, GeneratedIDs, c.ofToken); wire.CodeOf(err) != c.want {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}
