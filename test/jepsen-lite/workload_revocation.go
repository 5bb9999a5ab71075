package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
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
