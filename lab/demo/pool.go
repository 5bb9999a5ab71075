package demo

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/workload"
)

// releaseTimeout limits how long a Pool waits for its sessions to close.
const releaseTimeout = 10 * time.Second

// PoolOptions configure OpenPool.
type PoolOptions struct {
	Sessions int             // number of sessions
	Conns    int             // number of connections that the sessions share
	Node     string          // node on which all sessions are opened; if empty, the cluster chooses
	Ledger   *checker.Ledger // if set, records each session's id and secret
	Keep     bool            // detach from the sessions at the end instead of closing them
}

// Pool holds the sessions of a benchmark and their connections.
type Pool struct {
	Sessions []*baton.Session
	clients  []*baton.Client
	keep     bool
}

// OpenPool connects to a cluster and opens the sessions.
func OpenPool(ctx context.Context, t Target, o PoolOptions) (*Pool, error) {
	p := &Pool{Sessions: make([]*baton.Session, o.Sessions), keep: o.Keep}
	for range o.Conns {
		c, err := t.dialClient(ctx)
		if err != nil {
			p.Close()
			return nil, err
		}
		p.clients = append(p.clients, c)
	}
	run := rand.Uint32()
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(4 * workload.OpenersMax)
	for i := range p.Sessions {
		g.Go(func() error {
			s, err := p.clients[i%len(p.clients)].Open(
				ctx,
				baton.OpenOptions{ID: fmt.Sprintf("bench-%08x-%d", run, i), TTL: time.Hour, Node: o.Node},
			)
			if err != nil {
				return err
			}
			p.Sessions[i] = s
			if o.Ledger != nil {
				o.Ledger.AddKey(checker.SessionKey{Session: s.ID(), Secret: hex.EncodeToString(s.Secret())})
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// Close closes or detaches from the sessions, and closes the connections. It may be called
// repeatedly.
func (p *Pool) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	var g errgroup.Group
	g.SetLimit(4 * workload.OpenersMax)
	for _, s := range p.Sessions {
		if s == nil { // OpenPool failed before it opened this session
			continue
		}
		g.Go(func() error {
			if p.keep {
				return s.Detach(ctx)
			}
			return s.Destroy(ctx)
		})
	}
	_ = g.Wait() // a session that could not be closed expires later
	for _, c := range p.clients {
		_ = c.Close()
	}
	p.Sessions, p.clients = nil, nil
}
