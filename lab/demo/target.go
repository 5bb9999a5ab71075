package demo

import (
	"context"
	"errors"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
)

// Target describes how to connect to a running cluster.
type Target struct {
	MgmtAddrs []string      // management addresses of any nodes
	UserAddrs []string      // user addresses of any nodes; if empty, they are taken from the cluster's status
	PKI       string        // directory with the cluster's certificates
	Timeout   time.Duration // timeout of one admin request or dial
	Identity  string        // user name under which sessions are opened; may be empty
}

// UseLocal points the target at a local cluster.
func (t *Target) UseLocal(c *localcluster.Cluster) {
	t.MgmtAddrs, t.UserAddrs, t.PKI = c.MgmtAddrs(), nil, c.PKI
}

// DialAdmin returns a client of the admin API.
func (t Target) DialAdmin(ctx context.Context) (*admin.Client, error) {
	a, err := admin.Dial(ctx, admin.Config{Addrs: t.MgmtAddrs, PKI: t.PKI})
	if err != nil {
		return nil, LocalError{err} // Dial only reads the certificates; it connects later
	}
	return a, nil
}

// CallAdmin calls fn with a new admin client and the target's timeout.
func (t Target) CallAdmin(ctx context.Context, fn func(context.Context, *admin.Client) error) error {
	a, err := t.DialAdmin(ctx)
	if err != nil {
		return err
	}
	defer a.Close()
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	return fn(ctx, a)
}

// FetchStatus returns the cluster's status.
func (t Target) FetchStatus(ctx context.Context) (st admin.Status, err error) {
	err = t.CallAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		st, err = a.Status(ctx)
		return err
	})
	return st, err
}

// dialClient connects a client to the cluster's user ports.
func (t Target) dialClient(ctx context.Context) (*baton.Client, error) {
	addrs := t.UserAddrs
	if len(addrs) == 0 {
		st, err := t.FetchStatus(ctx)
		if err != nil {
			return nil, err
		}
		for _, n := range st.Nodes {
			if n.Endpoint.UserPort != 0 && n.State != "left" && n.State != "fenced" {
				addrs = append(addrs, n.Endpoint.UserAddr())
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	c, err := baton.Dial(ctx, baton.ClientConfig{Addrs: addrs, PKI: t.PKI, Credentials: t.createOpenToken})
	if baton.CodeOf(err).String() == "not_initialised" { // the PKI directory lacks a file
		return nil, LocalError{err}
	}
	return c, err
}

// createOpenToken requests an open token for a session from the admin API. If it reaches no
// node's API it returns no token, which suffices for nodes that accept all clients.
func (t Target) createOpenToken(ctx context.Context, session string) (token []byte, err error) {
	err = t.CallAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		created, err := a.CreateOpenToken(ctx, admin.OpenTokenRequest{Session: session, Identity: t.Identity})
		token = []byte(created.Token)
		return err
	})
	if errors.Is(err, admin.ErrNoAnswer) {
		return nil, nil
	}
	return token, err
}
