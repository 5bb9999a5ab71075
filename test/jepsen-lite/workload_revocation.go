package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/pki"
)

// Revocation: users enter a room and are disconnected. Their clients must end, and they must
// stay out for the rest of the run, through all moves and crashes (P7).

// userKey holds, in the context of a Resume or a Listen, the name that the client presents.
type userKey struct{}

func userCredentials(ctx context.Context, _ string) ([]byte, error) {
	name, _ := ctx.Value(userKey{}).(string)
	return []byte(name), nil
}

// revoke lets a new user enter the lane's session, disconnects the user, and tries to enter as
// one of the users that were disconnected so far.
func (n *lane) revoke(rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(context.Background(), opLimit)
	defer cancel()
	if rng.IntN(4) == 0 {
		n.revokeOperator(ctx, rng)
		return
	}
	user := "user-" + n.unique(rng)
	clients, _ := n.enterAs(ctx, user, rng)
	for _, s := range clients {
		defer leave(s)
	}
	out, err := n.load.cluster.admin.Disconnect(ctx, admin.DisconnectRequest{Session: n.id, Identity: user})
	if err != nil || len(out.Unreachable) > 0 {
		return // a node may still serve the user for a while
	}
	n.revoked = append(n.revoked, user)
	for _, s := range clients {
		if _, err := s.Get(ctx, "n"); err == nil {
			n.load.complain("revocation", n.id, fmt.Sprintf("a client of %s reads after it was disconnected", user))
		}
	}
	user = n.revoked[rng.IntN(len(n.revoked))]
	clients, refusals := n.enterAs(ctx, user, rng)
	for _, s := range clients {
		n.load.complain("revocation", n.id, fmt.Sprintf("%s has the permission %v after being disconnected", user, s.Permission()))
		leave(s)
	}
	n.load.count(func(t *tally) { t.Thefts["revoked credentials: revoked"] += refusals })
}

// revokeOperator creates and revokes an admin, and tries to change credentials as one of the admins that were revoked so
// far. That must fail at each node, also at one that has missed the revocation.
func (n *lane) revokeOperator(ctx context.Context, rng *rand.Rand) {
	c, name := n.load.cluster, fmt.Sprint("operator-", rng.Uint64())
	dir := filepath.Join(c.dir, "operators", name)
	if _, err := c.admin.CreateOperator(ctx, admin.OperatorRequest{Name: name, Role: pki.RoleAdmin, Out: dir}); err != nil {
		return
	}
	if _, err := c.admin.RevokeOperator(ctx, name); err != nil {
		return
	}
	n.revokedOperators = append(n.revokedOperators, dir)
	dir = n.revokedOperators[rng.IntN(len(n.revokedOperators))]
	revoked, err := admin.Dial(ctx, admin.Config{Addrs: []string{c.mesh.RealMgmt(rng.IntN(c.n))}, PKI: dir})
	if err != nil {
		return
	}
	defer revoked.Close()
	switch _, err := revoked.RevokeOperator(ctx, name); {
	case err == nil:
		n.load.complain("revocation", n.id, filepath.Base(dir)+" acts after it was revoked")
	case errors.Is(err, baton.ErrNotAuthorised):
		n.load.count(func(t *tally) { t.Thefts["revoked operator: not_authorised"]++ })
	}
}

// enterAs attaches a member and a listener of a user. It returns the clients that were admitted,
// and how many were refused as revoked.
func (n *lane) enterAs(ctx context.Context, user string, rng *rand.Rand) (clients []*baton.Session, refusals int) {
	client := n.load.clients[rng.IntN(len(n.load.clients))]
	for _, attach := range []func(context.Context, string, []byte) (*baton.Session, error){client.Resume, client.Listen} {
		switch s, err := attach(context.WithValue(ctx, userKey{}, user), n.id, n.secret); {
		case err == nil:
			clients = append(clients, s)
		case errors.Is(err, baton.ErrRevoked):
			refusals++
		}
	}
	return clients, refusals
}
