package incarnation

import (
	"bytes"
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/membership"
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
	cfg   LocatorConfig
	asker []byte // marks the requests of this process; see wire.WhereReq
}

// NewLocator returns a Locator. It sends nothing yet.
func NewLocator(cfg LocatorConfig) *Locator {
	return &Locator{cfg: cfg, asker: []byte(rand.Text())}
}

// DataDir is the locked data directory.
type DataDir interface {
	// Copied reports whether the directory was copied or moved since the last Settle.
	Copied() (bool, error)
	Settle() error
}

// Gossip is the membership list.
type Gossip interface {
	List() []membership.Member
	Alive(id string) (alive, known bool)
}

const callWhere = "node.Locate"

// RegisterPeerCalls adds the handler for the Locators of other nodes to s.
func (l *Locator) RegisterPeerCalls(s *peer.Services, w Worker, gossip Gossip) {
	peer.RegisterFunc(s, callWhere, func(_ context.Context, req *wire.WhereReq) (*wire.WhereResp, error) {
		return l.serveWhere(req, w.Incarnation(), gossip), nil
	})
}

const (
	// seekEvery is how often a copied directory's node looks whether the original
	// still runs.
	seekEvery = 200 * time.Millisecond
	// seekTime bounds one such question: a connection, with a lost packet or two, and a
	// call, at the longest distances. A node that does not answer counts as one that
	// knows no other copy.
	seekTime = 5 * time.Second
	// lonelyAfter is how long a node hears no leader before it looks for a twin:
	// well above an election.
	lonelyAfter = 3 * time.Second
)

// CheckCopy keeps two copies of one data directory from speaking with one
// voice: in raft, a server that votes twice. If the directory is not where it was
// last used, it asks the others, before anything here has spoken to them, whether
// they hold this node for alive, and whoever they name whether it is this node.
// If it is, this one stops; if gossip alone says so, it waits until that is over.
func (l *Locator) CheckCopy(ctx context.Context, dir DataDir) error {
	copied, err := dir.Copied()
	if err != nil {
		return err
	}
	if copied {
		l.cfg.Log.Warn("the data directory was copied or moved since it was last used; looking for its original", "data", l.cfg.Data)
		if err := l.originalGone(ctx); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err // and nothing is decided: the nodes may have had no time to answer
		}
	}
	return dir.Settle()
}

// originalGone returns once none of the nodes to join that answer holds this node
// for alive.
func (l *Locator) originalGone(ctx context.Context) error {
	for {
		alive, err := l.FindTwin(ctx, l.cfg.Join)
		if err != nil || !alive {
			return err
		}
		if err := env.Sleep(ctx, l.cfg.Clock, seekEvery); err != nil {
			return wire.Errorf(wire.Code_PREDECESSOR_ALIVE,
				"the data directory %s is a copy, and gossip still holds node %s for alive: stop the original, and start this one again", l.cfg.Data, l.cfg.Name)
		}
	}
}

// FindTwin asks the nodes at addrs once where this node is. It reports whether
// any believes it alive at another address; its error is the twin that was found.
// A name may stand for all nodes, this one among them.
func (l *Locator) FindTwin(ctx context.Context, addrs []string) (alive bool, err error) {
	var all []string
	for _, addr := range addrs {
		if addr != l.cfg.Addr {
			all = append(all, env.Lookup(ctx, l.cfg.Network, addr)...)
		}
	}
	for _, addr := range all {
		resp, err := l.Locate(ctx, addr, l.cfg.ID, seekTime)
		if err == nil && !resp.GetSelf() && resp.GetAlive() && resp.GetAddr() != l.cfg.Addr {
			alive, addr = true, resp.GetAddr()
			resp, err = l.Locate(ctx, addr, l.cfg.ID, seekTime)
		}
		if err == nil && resp.GetSelf() {
			return true, l.twin(resp, addr)
		}
	}
	return alive, nil
}

// WatchTwin looks for a twin whenever this node has heard no leader for a while.
// One that was paused while a copy took its place, and its address in raft's
// configuration, hears of nothing by itself.
func (l *Locator) WatchTwin(ctx context.Context, group Group) error {
	var lonely time.Duration // since when, on the clock; 0: not
	for env.Sleep(ctx, l.cfg.Clock, lonelyAfter/3) == nil {
		st, now := group.Stats(), l.cfg.Clock.Now()
		if st.State == "leader" || st.State == "follower" && st.LastContact >= 0 && st.LastContact < lonelyAfter {
			lonely = 0
			continue
		}
		if lonely == 0 {
			lonely = now
		}
		if now-lonely < lonelyAfter {
			continue
		}
		addrs := append([]string(nil), l.cfg.Join...)
		for _, s := range group.Servers() {
			addrs = append(addrs, s.Addr)
		}
		if _, err := l.FindTwin(ctx, addrs); err != nil {
			return err
		}
		lonely = now // not more often than that
	}
	return nil
}

// twin is the fault of a second process of one node.
func (l *Locator) twin(there *wire.WhereResp, addr string) error {
	return wire.Errorf(wire.Code_PREDECESSOR_ALIVE,
		"node %s runs at %s already, as incarnation %d: the data directory %s is a copy; stop one of the two, and wipe its directory: it then joins as a new node",
		l.cfg.Name, addr, there.GetIncarnation(), l.cfg.Data)
}

// Locate asks the node at addr of node id.
func (l *Locator) Locate(ctx context.Context, addr, id string, within time.Duration) (*wire.WhereResp, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	resp := &wire.WhereResp{}
	return resp, peer.Invoke(ctx, l.cfg.Peers, addr, callWhere, &wire.WhereReq{Node: id, Asker: l.asker}, resp)
}

func (l *Locator) serveWhere(req *wire.WhereReq, incarnation uint64, gossip Gossip) *wire.WhereResp {
	if bytes.Equal(req.GetAsker(), l.asker) {
		return &wire.WhereResp{} // an address of another node, or of all, led back here
	}
	if req.GetNode() == l.cfg.ID {
		return &wire.WhereResp{Self: true, Incarnation: incarnation, Addr: l.cfg.Addr}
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
