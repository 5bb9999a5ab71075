package server_test

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// settingsTest is a cluster of two cells. Each admin client knows only the nodes of one cell.
type settingsTest struct {
	*testCluster
	t               *testing.T
	ctx             context.Context
	inFirst, inNext *admin.Client
	budget          uint64 // in the configuration of nodes that start
}

func TestSettingsCoverAllCells(t *testing.T) {
	t.Parallel()
	c := &settingsTest{t: t, ctx: rig.Context(t)}
	c.testCluster = startCluster(
		t,
		testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Authorize, cfg.RedisBudget = byName, c.budget }},
	)
	c.inFirst = c.Admin()
	// These settings are older than the second cell.
	_, _, err := c.inFirst.CreateAPIToken(c.ctx, admin.APITokenRequest{Name: "early", Life: time.Hour})
	rig.Must(t, err)
	_, err = c.inFirst.Disconnect(c.ctx, admin.DisconnectRequest{Identity: "early"})
	rig.Must(t, err)
	c.AddCell("c1")
	c.inNext, err = admin.Dial(c.ctx, admin.Config{Addrs: c.Mgmt[3:], PKI: c.PKI})
	rig.Must(t, err)
	defer c.inNext.Close()
	rig.Eventually(t, "the cells are balanced", func() bool {
		_ = c.inFirst.BalanceCells(c.ctx) // refused until the first cell knows the new nodes
		status, err := c.inFirst.Cells(c.ctx)
		return err == nil && status.Settled && status.Cells[1].Slots > 0 && len(status.Cells[1].Nodes) == 3
	})
	room := c.openInSecondCell("room")
	c.refuses(c.ctx, "in a new cell", "early", room, baton.ErrRevoked)

	c.checkTokensAndLimits()
	c.checkKeys(room)
	c.checkRevocations(room)
	c.checkEnrolment()
	if !testing.Short() {
		c.checkStoppedSecondCell(room)
		c.checkStoppedFirstCell(room)
	}
}

// openInSecondCell opens a room that the second cell owns.
func (c *settingsTest) openInSecondCell(prefix string) *baton.Session {
	client := c.clientWith("ada", c.User[3:]...)
	for i := 0; ; i++ {
		room, err := client.Open(c.ctx, baton.OpenOptions{ID: fmt.Sprint(prefix, i), Shared: true})
		rig.Must(c.t, err)
		list, err := c.inFirst.Clients(c.ctx, admin.ClientFilter{Session: room.ID()})
		rig.Must(c.t, err)
		if len(list.Clients) != 1 {
			c.t.Fatalf("the clients of %s are %+v", room.ID(), list)
		}
		if list.Clients[0].Node > c.Name(2) {
			return room
		}
		rig.Must(c.t, room.Destroy(c.ctx))
	}
}

// tokensOfSecondCell returns the names in the second cell's own table.
func (c *settingsTest) tokensOfSecondCell() (names []string) {
	list, err := c.inNext.APITokens(c.ctx)
	rig.Must(c.t, err)
	for _, token := range list {
		names = append(names, token.Name)
		if token.Name == "early" && (token.ExpiresInUS <= 0 || token.ExpiresInUS > (time.Hour+time.Minute).Microseconds()) {
			c.t.Errorf("a token for an hour is %+v", token)
		}
	}
	return names
}

func (c *settingsTest) checkTokensAndLimits() {
	t := c.t
	_, info, err := c.inNext.CreateAPIToken(c.ctx, admin.APITokenRequest{Name: "shop"})
	rig.Must(t, err)
	if got := c.tokensOfSecondCell(); info.MissingIn != "" || !slices.Equal(got, []string{"early", "shop"}) {
		t.Errorf("after the creation of %+v the tokens are %q", info, got)
	}
	change, err := c.inNext.RevokeAPIToken(c.ctx, "shop")
	rig.Must(t, err)
	if got := c.tokensOfSecondCell(); !slices.Equal(got, []string{"early"}) {
		t.Errorf("after the revocation of %+v the tokens are %q", change, got)
	}

	_, err = c.inNext.SetLimits(c.ctx, admin.LimitsChange{RedisBudget: 1 << 28, Identity: &admin.Quota{Sessions: 50}})
	rig.Must(t, err)
	if limits, err := c.inNext.Limits(c.ctx); err != nil || limits.RedisBudget.Limit != 1<<28 || limits.Identity.Sessions != 50 {
		t.Errorf("the second cell's limits are %+v, %v", limits, err)
	}
	u, err := c.inNext.FinalizeUpgrade(c.ctx)
	if wire.CodeOf(err) != wire.Code_CHANGE_UNDER_WAY && (err != nil || u.From != admin.FeatureLevel || u.To != u.From) {
		t.Errorf("finalize: %+v, %v", u, err)
	}
}

// checkKeys rotates the keys, and uses an open token of the new generation in the other cell.
func (c *settingsTest) checkKeys(room *baton.Session) {
	ring, err := c.inNext.RotateKeys(c.ctx, admin.KeyRotation{})
	rig.Must(c.t, err)
	if len(ring.Nodes) != 6 {
		c.t.Errorf("the ring lists the nodes %+v", ring.Nodes)
	}
	if ring, err = c.inNext.Keys(c.ctx); err != nil || ring.Generations[len(ring.Generations)-1].Generation != 2 {
		c.t.Errorf("the second cell's ring is %+v, %v", ring, err)
	}
	token, err := c.inFirst.CreateOpenToken(c.ctx, admin.OpenTokenRequest{Session: room.ID()})
	rig.Must(c.t, err)
	_, err = c.clientWith(token.Token, c.User[3:]...).Listen(c.ctx, room.ID(), room.Secret())
	rig.Must(c.t, err)
}

func (c *settingsTest) checkRevocations(room *baton.Session) {
	t := c.t
	eve, _ := c.enter(c.ctx, "eve", room)
	bob, _ := c.enter(c.ctx, "bob", room)
	// Each request begins in the cell that does not commit it.
	if out, err := c.Nodes[3].Access().Disconnect(c.ctx, admin.DisconnectRequest{Identity: "eve"}); err != nil || out.Clients != 2 {
		t.Fatalf("disconnected %+v, %v", out, err)
	}
	disconnect := admin.DisconnectRequest{Session: room.ID(), Identity: "bob"}
	if out, err := c.inFirst.Disconnect(c.ctx, disconnect); err != nil || out.Clients != 2 {
		t.Fatalf("disconnected %+v, %v", out, err)
	}
	c.refuses(c.ctx, "at once", "eve", room, baton.ErrRevoked)
	endsWith(c.ctx, t, eve, baton.ErrRevoked)
	endsWith(c.ctx, t, bob, baton.ErrRevoked)

	want := []admin.RevocationKey{{Identity: "early"}, {Identity: "eve"}, {Session: room.ID(), Identity: "bob"}}
	for _, n := range []*server.Node{c.Nodes[0], c.Nodes[3]} {
		list, err := n.Access().Revocations(c.ctx, admin.RevocationKey{})
		if err != nil ||
			!slices.EqualFunc(
				list,
				want,
				func(r admin.Revocation, key admin.RevocationKey) bool { return r.RevocationKey == key && r.By != "" },
			) {
			t.Fatalf("%s lists %+v, %v", n.Name(), list, err)
		}
	}
	for i, a := range []*admin.Client{c.inNext, c.inFirst} {
		if lifted, err := a.LiftRevocation(c.ctx, want[i+1]); err != nil || !lifted {
			t.Fatalf("lifted %+v: %v, %v", want[i+1], lifted, err)
		}
		c.enter(c.ctx, want[i+1].Identity, room)
	}

	other := c.openInSecondCell("spare")
	_, err := c.inFirst.ReplaceSecret(c.ctx, admin.ReplaceSecretRequest{Session: other.ID()})
	rig.Must(t, err)
	endsWith(c.ctx, t, other, baton.ErrBadSecret)
}

func (c *settingsTest) checkEnrolment() {
	token, _, err := c.inNext.CreateJoinToken(c.ctx, admin.JoinTokenRequest{})
	rig.Must(c.t, err)
	enrol := func(name string) error {
		return server.Enrol(
			c.ctx,
			server.EnrolConfig{Token: token, Addrs: c.Mgmt[3:], Name: name, Host: "127.0.0.1", PKI: filepath.Join(c.t.TempDir(), "pki")},
		)
	}
	wantCode(c.t, enrol(c.Name(4)), wire.Code_NAME_IN_USE)
	rig.Must(c.t, enrol("new"))
	if list, err := c.inNext.JoinTokens(c.ctx); err != nil || len(list) != 1 || list[0].Node != "new" {
		c.t.Errorf("the join tokens are %+v, %v", list, err)
	}
}

// checkStoppedSecondCell changes settings while the second cell is down. That cell catches up by itself.
func (c *settingsTest) checkStoppedSecondCell(room *baton.Session) {
	t := c.t
	c.Kill(3, 4, 5)
	_, info, err := c.inFirst.CreateAPIToken(c.ctx, admin.APITokenRequest{Name: "late"})
	rig.Must(t, err)
	change, err := c.inFirst.RevokeAPIToken(c.ctx, "early")
	rig.Must(t, err)
	_, err = c.inFirst.Disconnect(c.ctx, admin.DisconnectRequest{Identity: "eve"})
	wantCode(t, err, wire.Code_CONDITION_FAILED) // the revocation holds, but the stopped cell may have logins of hers
	if info.MissingIn != "cell c1" || !slices.Contains(change.Unreachable, "cell c1") || !strings.Contains(err.Error(), "cell c1") {
		t.Errorf("the stopped cell is not named in %+v, %+v, %v", info, change, err)
	}
	_, err = c.inFirst.RotateKeys(c.ctx, admin.KeyRotation{})
	rig.Must(t, err)
	brief, cancel := context.WithTimeout(c.ctx, time.Second)
	defer cancel()
	if _, err := c.inFirst.FinalizeUpgrade(brief); err == nil {
		t.Error("an upgrade is finalized without a cell")
	}

	rig.Must(t, c.Open(3, 4, 5))
	rig.Eventually(t, "the second cell has caught up", func() bool {
		_, err := c.clientWith("eve", c.User[3:]...).Listen(c.ctx, room.ID(), room.Secret())
		return wire.CodeOf(err) == wire.Code_REVOKED && slices.Equal(c.tokensOfSecondCell(), []string{"late"})
	})
}

// checkStoppedFirstCell restarts a node, with another limit in its configuration, while the first cell is down.
func (c *settingsTest) checkStoppedFirstCell(room *baton.Session) {
	t := c.t
	c.Kill(0, 1, 2, 3)
	c.budget = 1 << 29
	rig.Must(t, c.Open(3))
	c.refuses(c.ctx, "without the first cell", "eve", room, baton.ErrRevoked)
	c.enter(c.ctx, "bob", room)
	access := c.Nodes[3].Access()
	_, err := access.Disconnect(c.ctx, admin.DisconnectRequest{Session: room.ID(), Identity: "bob"})
	rig.Must(t, err)
	_, err = access.Disconnect(c.ctx, admin.DisconnectRequest{Identity: "ada"})
	wantCode(t, err, wire.Code_RETRY)

	rig.Must(t, c.Open(0, 1, 2))
	rig.Eventually(t, "the status shows that the node's budget is not in force", func() bool {
		st, err := c.inFirst.Status(c.ctx)
		return err == nil && slices.ContainsFunc(st.Nodes, func(n admin.NodeStatus) bool { return len(n.DifferingSettings) == 1 })
	})
}
