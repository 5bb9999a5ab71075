// Package admin operates a cluster from a program, as the command line does: status,
// moves, drains, voters, backups, limits and tokens. It needs the operator's certificate.
// Its types are the JSON that operators and nodes exchange.
package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/rpcnet"
)

// Config says how an operator's program reaches a cluster.
type Config struct {
	Addrs   []string // management addresses; any node will do, and a name may stand for all
	PKI     string   // directory with ca.crt, admin.crt and admin.key
	Log     *slog.Logger
	Network env.Network
	Clock   env.Clock
}

// Client is an operator's view of a cluster. Its methods ask the first node that
// answers. Errors are *baton.Error; UNAVAILABLE if no node could be reached.
type Client struct {
	cfg  Config
	id   *pki.Identity
	http *peer.HTTPClient
	last atomic.Value // the address that answered last, a string
}

// Dial prepares the connection. It does not fail because nodes are down;
// the calls do.
func Dial(_ context.Context, cfg Config) (*Client, error) {
	if len(cfg.Addrs) == 0 {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "no management address is given: use --addr HOST:PORT")
	}
	for _, a := range cfg.Addrs {
		if !env.IsHostPort(a) {
			return nil, wire.Errorf(wire.Code_BAD_REQUEST, "%q is not host:port", a)
		}
	}
	id, err := pki.LoadAdmin(cfg.PKI)
	if err != nil {
		return nil, err
	}
	if cfg.Network == nil {
		cfg.Network = env.OSNetwork{}
	}
	if cfg.Clock == nil {
		cfg.Clock = env.OSClock{}
	}
	return &Client{cfg: cfg, id: id, http: peer.NewHTTPClient(cfg.Network, cfg.Clock, id.PeerClient(rpcnet.ALPNAdmin))}, nil
}

// Close ends the connections.
func (a *Client) Close() error {
	a.http.Close()
	return nil
}

// headStart is how long an address has to answer before the next one is tried as well.
const headStart = 250 * time.Millisecond

// addrs returns all addresses that the nodes' names stand for: if one node is starting, the
// next is asked. The first is one that answers, if any does, because a call to a machine that
// is lost fails only after seconds.
func (a *Client) addrs(ctx context.Context) (out []string) {
	for _, addr := range a.cfg.Addrs {
		out = append(out, env.Lookup(ctx, a.cfg.Network, addr)...)
	}
	if len(out) < 2 {
		return out
	}
	last, _ := a.last.Load().(string)
	toFront(out, slices.Index(out, last))
	if i := a.firstUp(ctx, out); i >= 0 {
		a.last.Store(out[i])
		toFront(out, i)
	}
	return out
}

// firstUp returns the index of an address that answers, -1 if none does.
func (a *Client) firstUp(ctx context.Context, addrs []string) int {
	answers := make(chan int, len(addrs))
	for begun, failed := 0, 0; failed < len(addrs); {
		var next <-chan time.Time
		if begun < len(addrs) {
			i, addr := begun, addrs[begun]
			begun++
			next = time.After(headStart)
			go func() {
				if a.http.Reach(ctx, addr) != nil {
					i = -1
				}
				answers <- i
			}()
		}
		select {
		case i := <-answers:
			if i >= 0 {
				return i
			}
			failed++
		case <-next:
		case <-ctx.Done():
			return -1
		}
	}
	return -1
}

// toFront moves the element i of list, if there is one, to its front.
func toFront(list []string, i int) {
	if i > 0 {
		first := list[i]
		copy(list[1:], list[:i])
		list[0] = first
	}
}

// call sends req to the nodes as tryNodes does, and decodes the response.
func call[Req, Resp any](ctx context.Context, a *Client, m Method[Req, Resp], req Req) (resp Resp, err error) {
	body, err := json.Marshal(req)
	if err != nil {
		return resp, err
	}
	var out bytes.Buffer
	err = a.tryNodes(ctx, func(addr string) (repeatable bool, err error) {
		out.Reset()
		return !m.Once, a.http.Post(ctx, addr, m.Path, body, &out)
	})
	if err == nil {
		err = json.Unmarshal(out.Bytes(), &resp)
	}
	return resp, err
}

// tryNodes calls send with one address after the other, until it succeeds or fails in a way
// that another node cannot help with. send reports whether the request may be repeated although
// a node may have executed it.
func (a *Client) tryNodes(ctx context.Context, send func(addr string) (repeatable bool, err error)) (err error) {
	var nodeErr error // from the last node that was reached; it is the most informative
	for _, addr := range a.addrs(ctx) {
		var repeatable bool
		if repeatable, err = send(addr); err == nil {
			return nil
		}
		code := wire.CodeOf(err)
		if !peer.Unsent(err) || code != wire.Code_UNAVAILABLE {
			nodeErr = err
		}
		// An unsent request goes to the next node whatever the code: another program may listen
		// at this address, or this node's certificate or clock may be wrong.
		again := code == wire.Code_NOT_LEADER || code == wire.Code_UNAVAILABLE && repeatable || peer.Unsent(err)
		if !again || ctx.Err() != nil {
			break
		}
	}
	if nodeErr == nil {
		return fmt.Errorf("no answer from %s; --addr and BATON_ADDR name the nodes to ask: %w", strings.Join(a.cfg.Addrs, ", "), err)
	}
	return NoLeader(nodeErr)
}

// Status returns the state of the cluster and its nodes.
func (a *Client) Status(ctx context.Context) (Status, error) {
	return call(ctx, a, MethodStatus, struct{}{})
}

// Members is gossip's view beside Raft's.
func (a *Client) Members(ctx context.Context) ([]Member, error) {
	return call(ctx, a, MethodMembers, struct{}{})
}

// Sessions returns all sessions that f selects, by id. EachSession needs less memory.
func (a *Client) Sessions(ctx context.Context, f SessionFilter) ([]SessionInfo, error) {
	return collect(a.EachSession(ctx, f))
}

// Session returns one session's record.
func (a *Client) Session(ctx context.Context, id string) (SessionInfo, error) {
	return call(ctx, a, MethodSession, SessionRef{id})
}

// Explain returns a session's ownership history.
func (a *Client) Explain(ctx context.Context, id string) (Explanation, error) {
	return call(ctx, a, MethodExplain, SessionRef{id})
}

// Keys describes the cluster's key ring, without any key.
func (a *Client) Keys(ctx context.Context) (KeyRing, error) {
	return call(ctx, a, MethodKeys, struct{}{})
}

// RotateKeys begins a new generation of the cluster's keys: from now on the
// nodes seal with it, each as soon as it has heard of it, and still open what
// the former ones sealed, for a week. Address tokens follow as nodes restart.
// Repeated with the same Nonce it is the same rotation. Refusals: BAD_REQUEST.
func (a *Client) RotateKeys(ctx context.Context, req KeyRotation) (KeyRing, error) {
	if len(req.Nonce) == 0 {
		var err error
		if req.Nonce, err = NewNonce(); err != nil {
			return KeyRing{}, err
		}
	}
	if req.By == "" {
		req.By = "operator"
	}
	return call(ctx, a, MethodRotateKeys, req)
}

// Migrate moves a session and blocks until the move has ended. After an error
// the session is where it was. After DEADLINE_EXCEEDED and UNAVAILABLE the
// outcome is open: see Migrations.
func (a *Client) Migrate(ctx context.Context, req MigrateRequest) (MigrationInfo, error) {
	return call(ctx, a, MethodMigrate, req)
}

// Migrations lists up to limit migrations, newest first; 0: all that the cluster remembers.
func (a *Client) Migrations(ctx context.Context, limit int) ([]MigrationInfo, error) {
	return call(ctx, a, MethodMigrations, MigrationsReq{limit})
}

// AbortMigration aborts a migration that has not pivoted.
func (a *Client) AbortMigration(ctx context.Context, id uint64) (MigrationInfo, error) {
	return call(ctx, a, MethodAbortMigration, AbortReq{id})
}

// Fence declares a node permanently dead: its sessions go to other nodes once
// the promises behind its lease have run out. A node that still renews its
// lease is alive and is not fenced: LEASE_HELD.
func (a *Client) Fence(ctx context.Context, node string) error {
	_, err := call(ctx, a, MethodFence, NodeRef{Node: node})
	return err
}

// Verify compares state hashes and serving intervals across the live nodes.
func (a *Client) Verify(ctx context.Context) (Verdict, error) {
	return call(ctx, a, MethodVerify, struct{}{})
}

// OwnershipIntervals lists what the reachable nodes remember of having served.
func (a *Client) OwnershipIntervals(ctx context.Context) ([]OwnershipInterval, error) {
	return call(ctx, a, MethodOwnershipIntervals, struct{}{})
}

// TransferLeader makes the leader hand leadership to another voter.
func (a *Client) TransferLeader(ctx context.Context) error {
	_, err := call(ctx, a, MethodTransferLeader, NodeRef{})
	return err
}

// Promote gives a node's server a vote, once it has caught up. RETRY: it has not.
func (a *Client) Promote(ctx context.Context, node string) (ServerChange, error) {
	return call(ctx, a, MethodPromote, NodeRef{Node: node})
}

// Replace moves a server's vote to another one. NO_TARGET: there is no spare.
func (a *Client) Replace(ctx context.Context, req ReplaceRequest) (ServerChange, error) {
	return call(ctx, a, MethodReplace, req)
}

// RemoveServer takes a dead node out of the cluster. BAD_REQUEST if it runs: see
// Leave. QUORUM_AT_RISK if too few voters would be left.
func (a *Client) RemoveServer(ctx context.Context, node string) (ServerChange, error) {
	return call(ctx, a, MethodRemoveServer, RemoveRequest{Node: node})
}

// Leave has a node give up its vote and its place permanently, and stop. An
// empty node means the one at the only address. See Node.Leave.
func (a *Client) Leave(ctx context.Context, node string) (ServerChange, error) {
	if node == "" && len(a.cfg.Addrs) > 1 {
		return ServerChange{}, wire.Errorf(wire.Code_BAD_REQUEST, "name the node that is to leave: there are %d addresses, and another might answer", len(a.cfg.Addrs))
	}
	return call(ctx, a, MethodLeave, NodeRef{Node: node})
}
