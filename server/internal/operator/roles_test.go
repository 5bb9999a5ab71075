package operator

import (
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/server/internal/trust"
)

// A method that is added to the list must change nothing, and return no value or secret.
func TestEveryMethodDeclaresItsAccess(t *testing.T) {
	readOnly := strings.Fields(
		`backup/former backup/policy cells clients connections dead-letters failovers jobs join-tokens keys limits logins logins/count migrations operators
		ownership-intervals report revocations sessions sessions/explain sessions/show sessions/unowned status tokens top users verify`,
	)
	var cfg Config
	startOperators(t, func(_ *testLog, c *Config) { cfg = *c })
	cfg.Services = peer.NewServices()
	for path, r := range New(cfg).routes {
		inspects := slices.Contains(readOnly, strings.TrimPrefix(path, "/v1/"))
		if r.access == 0 || r.access.Allows(pki.RoleReadOnly) != inspects || r.access.IsAudited() == inspects ||
			r.access.Allows(pki.RoleBackup) != (inspects || path == admin.MethodBackup.Path) {
			t.Errorf("%s has the Access %d", path, r.access)
		}
	}
}

func TestForwardedCallerIsCheckedAgain(t *testing.T) {
	var peers *peer.Peers
	log, _ := startOperators(t, func(_ *testLog, c *Config) { peers = c.Roster.Peers })
	log.apply(&wire.Command{Kind: &wire.Command_SetTrust{SetTrust: &wire.SetTrust{Trust: &wire.Trust{
		Version:     1,
		Credentials: []*wire.Credential{{Id: "revoked", Revoked: true}},
		Succession:  &wire.Succession{Authorities: [][]byte{{2}, {1}}},
	}}}})
	for who, want := range map[trust.Caller]wire.Code{
		{ID: "a", Role: pki.RoleAdmin}:                                         wire.Code_UNKNOWN_WORKER,
		{ID: "a", Role: pki.RoleBackup}:                                        wire.Code_PERMISSION_DENIED,
		{ID: "revoked", Role: pki.RoleAdmin}:                                   wire.Code_NOT_AUTHORISED,
		{ID: "a", Role: pki.RoleAdmin, Authority: wire.Fingerprint([]byte{1})}: wire.Code_NOT_LEADER,
	} {
		_, err := forward(trust.WithCaller(t.Context(), who), peers, log.addrs["n1"], admin.MethodFence, admin.NodeRef{Node: "n9"})
		wantCode(t, err, want)
	}
}

// TestStartingFollowerServesNoForwardedRequest: the sender takes it for the leader, and its state may lack revocations (P7).
func TestStartingFollowerServesNoForwardedRequest(t *testing.T) {
	var peers *peer.Peers
	log, _ := startOperators(t, func(_ *testLog, c *Config) {
		c.Local.Ready = func() error { return wire.Errorf(wire.Code_NOT_LEADER, "the node is starting") }
		peers = c.Roster.Peers
	})
	for node, want := range map[string]wire.Code{"n1": wire.Code_UNKNOWN_WORKER, "n2": wire.Code_NOT_LEADER} {
		_, err := forward(t.Context(), peers, log.addrs[node], admin.MethodFence, admin.NodeRef{Node: "n9"})
		wantCode(t, err, want)
	}
}
