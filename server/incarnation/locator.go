package incarnation

import (
	"bytes"
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/membership"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// LocatorConfig holds the dependencies of a Locator. All fields are required.
type LocatorConfig struct {
	ID, Name string   // of this node
	Addr     string   // its management address
	Data     string   // its data directory
	Join     []string // management addresses of other nodes
	Peers    *peer.Peers
	Network  env.Network
	Clock    env.Clock
	Log      *slog.Logger
}

// Locator finds out from other nodes where a node runs. Its main use is to detect a twin: a
// second process that was started on a copy of this node's data directory. It works before
// Raft and gossip have started.
type Locator struct {
	cfg       LocatorConfig
	requester []byte // marks the requests of this process; see wire.WhereReq
}

// NewLocator returns a Locator. It sends nothing yet.
func NewLocator(cfg LocatorConfig) *Locator {
	return &Locator{cfg: cfg, requester: []byte(rand.Text())}
}

// DataDir is the locked data directory.
type DataDir interface {
	// WasCopied reports whether the directory was copied or moved since the last RecordPlace.
	WasCopied() (bool, error)
	RecordPlace() error
}

// Gossip is the membership list.
type Gossip interface {
	List() []membership.Member
	Alive(id string) (alive, known bool)
}

var callWhere = peer.Method[*wire.WhereReq, *wire.WhereResp]{Name: "node.Locate", ServedBy: peer.NodeOfOwnCell}

// RegisterPeerCalls adds the handler for the Locators of other nodes to s.
func (l *Locator) RegisterPeerCalls(s *peer.Services, k *Keeper, gossip Gossip) {
	callWhere.Register(s, func(_ context.Context, req *wire.WhereReq) (*wire.WhereResp, error) {
		return l.serveWhere(req, k, gossip), nil
	})
}

const (
	// twinPollInterval is how often a node on a copied directory checks whether the original still
	// runs.
	twinPollInterval = 200 * time.Millisecond
	// locateTimeout bounds one request of FindTwin. It allows for a new connection with some
	// packet loss over a long distance. A node that does not respond counts as knowing no twin.
	locateTimeout = 5 * time.Second
	// leaderlessAfter is how long a node is without a leader before it searches for a twin. It is
	// well above the duration of an election.
	leaderlessAfter = 3 * time.Second
)

// CheckForRunningCopy prevents two copies of one data directory from running at once, which would
// let a Raft server vote twice. Call it before Raft and gossip start.
//
// If dir was copied or moved, CheckForRunningCopy queries the nodes to join. It fails if the original
// responds, and waits while only gossip reports the original as alive.
func (l *Locator) CheckForRunningCopy(ctx context.Context, dir DataDir) error {
	copied, err := dir.WasCopied()
	if err != nil {
		return err
	}
	if copied {
		l.cfg.Log.Warn("the data directory was copied or moved since it was last used; looking for its original", "data", l.cfg.Data)
		if err := l.awaitOriginalGone(ctx); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err // the other nodes may have had no time to respond
		}
	}
	return dir.RecordPlace()
}

// awaitOriginalGone returns when no reachable node of Join reports this node as alive.
func (l *Locator) awaitOriginalGone(ctx context.Context) error {
	for {
		alive, err := l.FindTwin(ctx, l.cfg.Join)
		if err != nil || !alive {
			return err
		}
		if err := env.Sleep(ctx, l.cfg.Clock, twinPollInterval); err != nil {
			return wire.Errorf(
				wire.Code_PREDECESSOR_ALIVE,
				"the data directory %s is a copy, and gossip still reports node %s as alive: stop the original, and start this one again",
				l.cfg.Data,
				l.cfg.Name,
			)
		}
	}
}

// FindTwin queries the nodes at addrs once for this node's address. It reports whether any of
// them believes this node to be alive elsewhere, and returns PREDECESSOR_ALIVE if a twin
// responds. A host name may resolve to several nodes, including this one.
func (l *Locator) FindTwin(ctx context.Context, addrs []string) (alive bool, err error) {
	var all []string
	for _, addr := range addrs {
		if addr != l.cfg.Addr {
			all = append(all, env.ResolveAll(ctx, l.cfg.Network, addr)...)
		}
	}
	for _, addr := range all {
		resp, err := l.Locate(ctx, addr, l.cfg.ID, locateTimeout)
		if err == nil && !resp.GetSelf() && resp.GetAlive() && resp.GetAddr() != l.cfg.Addr {
			alive, addr = true, resp.GetAddr()
			resp, err = l.Locate(ctx, addr, l.cfg.ID, locateTimeout)
		}
		if err == nil && resp.GetSelf() {
			return true, l.twinError(resp, addr)
		}
	}
	return alive, nil
}

// WatchTwin searches for a twin whenever this node has had no leader for a while. A
// node that was paused while a copy replaced its address in Raft's configuration receives no
// messages, and would not notice otherwise. WatchTwin returns the error of FindTwin, or nil
// when ctx ends.
func (l *Locator) WatchTwin(ctx context.Context, group Group) error {
	var leaderless time.Duration // since when there has been no leader; 0 while there is a leader
	for env.Sleep(ctx, l.cfg.Clock, leaderlessAfter/3) == nil {
		st, now := group.Stats(), l.cfg.Clock.Now()
		if st.State == "leader" || st.State == "follower" && st.LastContact >= 0 && st.LastContact < leaderlessAfter {
			leaderless = 0
			continue
		}
		if leaderless == 0 {
			leaderless = now
		}
		if now-leaderless < leaderlessAfter {
			continue
		}
		addrs := append([]string(nil), l.cfg.Join...)
		for _, s := range group.Servers() {
			addrs = append(addrs, s.Addr)
		}
		if _, err := l.FindTwin(ctx, addrs); err != nil {
			return err
		}
		leaderless = now // search at most once per leaderlessAfter
	}
	return nil
}

// twinError is the error for a twin that responded at addr.
func (l *Locator) twinError(there *wire.WhereResp, addr string) error {
	return wire.Errorf(
		wire.Code_PREDECESSOR_ALIVE,
		"node %s runs at %s already, as incarnation %d: the data directory %s is a copy; stop one of the two, and wipe its directory: it then joins as a new node",
		l.cfg.Name,
		addr,
		there.GetIncarnation(),
		l.cfg.Data,
	)
}

// Locate returns the information that the node at addr has about the node id.
func (l *Locator) Locate(ctx context.Context, addr, id string, within time.Duration) (*wire.WhereResp, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	return callWhere.Call(ctx, l.cfg.Peers, addr, &wire.WhereReq{Node: id, Asker: l.requester})
}

func (l *Locator) serveWhere(req *wire.WhereReq, k *Keeper, gossip Gossip) *wire.WhereResp {
	if bytes.Equal(req.GetAsker(), l.requester) {
		return &wire.WhereResp{} // this process reached itself under another address
	}
	if req.GetNode() == l.cfg.ID {
		resp := &wire.WhereResp{Self: true, Addr: l.cfg.Addr, Registering: k.isRegistering.Load()} // before the incarnation is read
		resp.Incarnation, resp.GivenUp = k.cfg.Worker.Incarnation(), k.renewer.givenUp.Load()
		return resp
	}
	resp := &wire.WhereResp{}
	for _, m := range gossip.List() {
		if m.ID == req.GetNode() {
			resp.Addr = m.Addr
		}
	}
	resp.Alive, resp.Known = gossip.Alive(req.GetNode())
	return resp
}
