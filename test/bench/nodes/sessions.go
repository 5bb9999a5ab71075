package nodes

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/lab/workload"
)

// closeTimeout bounds the closing of sessions. Those that are left expire.
const closeTimeout = 20 * time.Second

// Placement says where sessions are opened. Session i uses connection i modulo Conns, and the connections take the
// roles in turn. A session is owned by the node of its connection.
type Placement struct {
	Sessions, Conns int
	Roles           []Role
	// Type is the part of the ids before the colon. It may be empty.
	Type string
}

// Sessions are open sessions with their connections.
type Sessions struct {
	All []*baton.Session
	// Nodes holds the nodes by the Role that they had when the sessions were opened.
	Nodes    []*localcluster.Node
	clients  []*baton.Client
	detached bool
}

// Open opens new sessions.
func (c *Cluster) Open(ctx context.Context, p Placement) (_ *Sessions, err error) {
	s := &Sessions{All: make([]*baton.Session, p.Sessions)}
	defer func() {
		if err != nil {
			s.Close()
		}
	}()
	if s.Nodes, err = c.Roles(ctx); err != nil {
		return nil, err
	}
	owners := make([]*localcluster.Node, min(p.Conns, p.Sessions))
	for i := range owners {
		owners[i] = s.Nodes[p.Roles[i%len(p.Roles)]]
		client, err := baton.Dial(
			ctx,
			baton.ClientConfig{Addrs: []string{owners[i].User}, PKI: c.PKI, RequestTimeout: workload.CallTimeout},
		)
		if err != nil {
			return nil, err
		}
		s.clients = append(s.clients, client)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(workload.OpenersMax)
	for i := range s.All {
		c.opened++
		options := baton.OpenOptions{ID: fmt.Sprintf("bench-%06d", c.opened), TTL: time.Hour, Node: owners[i%len(owners)].Name}
		if p.Type != "" {
			options.ID = p.Type + ":" + options.ID
		}
		group.Go(func() (err error) {
			s.All[i], err = s.clients[i%len(owners)].Open(ctx, options)
			if err == nil && s.All[i].Owner().Name != options.Node {
				err = fmt.Errorf("session %s was opened at %s, not at %s", options.ID, s.All[i].Owner().Name, options.Node)
			}
			return err
		})
	}
	return s, group.Wait()
}

// ForEach calls do for all sessions, several at a time.
func (s *Sessions) ForEach(do func(*baton.Session) error) error {
	var group errgroup.Group
	group.SetLimit(4 * workload.OpenersMax)
	for _, session := range s.All {
		if session != nil {
			group.Go(func() error { return do(session) })
		}
	}
	return group.Wait()
}

// Detach leaves the sessions without clients.
func (s *Sessions) Detach(ctx context.Context) error {
	s.detached = true
	return s.ForEach(func(session *baton.Session) error { return session.Detach(ctx) })
}

// Close closes the sessions, so that a later drain or failover does not meet them, and the connections.
func (s *Sessions) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = s.ForEach(func(session *baton.Session) (err error) {
		if s.detached {
			if session, err = s.clients[0].Resume(ctx, session.ID(), session.Secret()); err != nil {
				return err
			}
		}
		return session.Destroy(ctx)
	})
	for _, client := range s.clients {
		_ = client.Close()
	}
}
