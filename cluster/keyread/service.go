// Package keyread reads the keyspace linearizably. It batches this node's queries, sends
// them to the leader of the Raft group, and answers them there. It does not apply writes
// (package keyspace does), but delays reads until pending writes of their keys have ended.
package keyread

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// Group is the subset of group.Group that a Service uses.
type Group interface {
	Context() context.Context
	GoUnlessClosing(fn func()) bool
	Raft() *raft.Raft
	Leader() (id, addr string)
	LeaderRoute() (ctx context.Context, local bool, addr string)
	LeaderTerm() *group.Term
	CheckAndRenewLease(r *group.Term) bool
	ConfirmRead(ctx context.Context, r *group.Term, asker string, theirs uint64) bool
	Barrier(ctx context.Context) error
}

// Config holds the dependencies of a Service.
type Config struct {
	View        func(func(*store.Reader)) // reads this node's replicated state
	Peers       *peer.Peers
	Clock       env.Clock
	CallTimeout time.Duration // timeout of one request to the leader
}

// Service serves the keyspace reads of one node. After Start it is safe for concurrent use.
type Service struct {
	cfg       Config
	group     Group
	keys      keyReader
	keyWrites keyWrites
}

// New returns a Service. Only TrackWrites may be called before Start: the group is constructed
// with it.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg}
	s.keys.s, s.keyWrites.clock = s, cfg.Clock
	return s
}

// Start connects the service to its group, and registers the handler for queries of followers.
func (s *Service) Start(g Group, services *peer.Services) {
	s.group = g
	methodKeys.Register(services, s.serveKeyQueries)
}

// TrackWrites records the keyspace writes among cmds as pending. They end when the returned
// callback, which replaces done, is called. It implements group.Config.Track.
func (s *Service) TrackWrites(cmds []*wire.Command, done func([]*wire.Result, error)) func([]*wire.Result, error) {
	return s.keyWrites.trackWrites(cmds, done)
}
