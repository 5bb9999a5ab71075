package move

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// The clients that connect to the target while the source still serves ("Life of a move", step 4).

const (
	// ParkedMax and parkedBytesMax bound the frames that the target buffers for one client until the pivot. They allow
	// for all requests that the client library can have outstanding (32 writes, 512 queries), plus a margin.
	ParkedMax      = 1024
	parkedBytesMax = 4 << 20
)

// warmClient is a client's stream to the target of a move, opened while the source still serves. The frames that the
// client sends on it are buffered until the pivot.
type warmClient struct {
	Client
	parked []*wire.ClientFrame
	bytes  int
}

// Entrance admits a client to the move whose token it has presented.
type Entrance struct{ in *incoming }

// CheckToken returns the entrance to a move to this node, if the request has that move's token. The token can be used
// again until the pivot. It proves that the client may follow the session, but not which of its members the client is.
func (t *Target) CheckToken(f *wire.AttachReq) (Entrance, error) {
	in := cmp.Or(t.findOrRegisterIncoming(f.GetMigration(), f.GetSession()), t.findOrRegisterIncoming(f.GetMigration(), ""))
	var m *wire.Migration
	var now uint64
	t.cfg.View(func(st *state.Reader) {
		m = st.Migration(f.GetMigration())
		now = st.TimeUS()
	})
	if in != nil && in.sourceCell != nil {
		m, now = in.m, 0 // its deadline refers to another log
	} else if m == nil && in != nil {
		m = in.m // the local replica lags, so use the migration that the director sent
	}
	if part := in.findPart(f.GetSession()); part != nil {
		in, m = part, part.withPhaseOf(m)
	}
	var tok migrate.Token
	copy(tok[:], f.GetToken())
	if len(f.GetToken()) != len(tok) {
		return Entrance{}, wire.Errorf(wire.Code_TOKEN_UNKNOWN, "a token has %d bytes", len(tok))
	}
	// A client that has seen a later epoch than the migration's holds the token
	// of an earlier migration.
	err := migrate.CheckToken(tok, migrate.Binding{
		ClusterID: t.cfg.ClusterID(), Session: f.GetSession(), SourceEpoch: max(f.GetEpoch(), m.GetSourceEpoch()),
		Source: m.GetSource(), Target: t.cfg.Self(),
	}, m, now)
	if err != nil {
		return Entrance{}, err
	}
	if in == nil {
		return Entrance{}, wire.Errorf(wire.Code_TOKEN_UNKNOWN, "no migration under way has this token; attach with the session's secret")
	}
	return Entrance{in}, nil
}

// Serve serves a client until its stream ends. The client's frames are buffered until the pivot, and then go to the
// session.
func (e Entrance) Serve(client Client) {
	c := &warmClient{Client: client}
	if !e.in.addWarmClient(c) {
		c.Bye(wire.Code_MIGRATION_ENDED, "the move is over: attach with the session's secret")
		return
	}
	for {
		frame, err := c.Recv()
		if err != nil || !e.in.handleFrame(c, frame) {
			break
		}
	}
	if e.in.removeWarmClient(c) {
		c.Detach()
	}
}

// addWarmClient registers a client that has connected ahead of the pivot, and confirms that with a Warm frame. It
// reports false if the move has ended or already has too many such clients.
func (in *incoming) addWarmClient(c *warmClient) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	ofUser := 0 // one user may hold many passes, so limit each user to half of the warm clients
	for _, other := range in.warm {
		if other.User() == c.User() {
			ofUser++
		}
	}
	if in.closed || ofUser >= wire.ClientWindowsMax || len(in.warm) >= 2*wire.ClientWindowsMax {
		return false
	}
	if old := in.warm[c.Instance()]; old != nil {
		old.Bye(wire.Code_RETRY, "the client warmed another stream")
	}
	in.warm[c.Instance()] = c
	_ = c.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Warm{Warm: &wire.Warm{Migration: in.m.GetId()}}})
	in.announceChange()
	return true
}

// handleFrame buffers a client's frame until the pivot, or passes it to the session once that is active here. It
// reports whether the stream continues.
func (in *incoming) handleFrame(c *warmClient, f *wire.ClientFrame) bool {
	in.mu.Lock()
	if !in.closed {
		defer in.mu.Unlock()
		c.bytes += proto.Size(f)
		if len(c.parked) >= ParkedMax || c.bytes > parkedBytesMax {
			c.Bye(wire.Code_OVERLOADED, "too much was sent before the pivot")
			delete(in.warm, c.Instance())
			return false
		}
		c.parked = append(c.parked, f)
		return true
	}
	activated := in.activated
	in.mu.Unlock()
	return activated && c.Deliver(f)
}

// removeWarmClient removes a client whose stream has ended. It reports whether the pivot
// has activated the session, so that the client must be detached.
func (in *incoming) removeWarmClient(c *warmClient) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.warm[c.Instance()] == c {
		delete(in.warm, c.Instance())
	}
	in.announceChange()
	return in.activated
}

// takeWarmClients ends the move at this node with success, and returns its clients for the session's actor. It reports
// false if the move has ended already.
func (in *incoming) takeWarmClients() ([]WarmClient, bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.closed {
		return nil, false
	}
	in.closed, in.activated = true, true
	in.announceChange()
	clients := make([]WarmClient, 0, len(in.warm))
	for _, c := range in.warm {
		clients = append(clients, WarmClient{Client: c.Client, Frames: c.parked})
		c.parked = nil
	}
	return clients, true
}

// listWarmClients returns the ids of the client instances that have connected to this target, and reports whether they
// include all of the given ones.
func (in *incoming) listWarmClients(wanted [][]byte) (clients [][]byte, all bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, c := range in.warm {
		clients = append(clients, []byte(c.Instance()))
	}
	all = true
	for _, id := range wanted {
		all = all && in.warm[string(id)] != nil
	}
	return clients, all
}

// isAnyClientWarm reports whether any of the clients is still connected to this target.
func (in *incoming) isAnyClientWarm(clients [][]byte) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.ContainsFunc(clients, func(id []byte) bool { return in.warm[string(id)] != nil })
}

// AwaitWarm waits for the invited clients of a move to connect to this target, and returns those that have. It returns
// when all have connected, when at least one has and the request's partial_after_us has passed, or when the move or ctx
// ends.
func (t *Target) AwaitWarm(ctx context.Context, req *wire.WarmReq) (*wire.WarmResp, error) {
	in := t.findOrRegisterIncoming(req.GetMigration(), req.GetSession())
	if in == nil {
		return nil, wire.Errorf(wire.Code_UNKNOWN_MIGRATION, "this node expects no such migration")
	}
	if in.m.IsBatch() {
		return t.awaitWarmBatch(ctx, in, req)
	}
	var late atomic.Bool
	if us := req.GetPartialAfterUs(); us > 0 {
		defer t.cfg.Clock.AfterFunc(time.Duration(us)*time.Microsecond, func() {
			late.Store(true)
			in.mu.Lock()
			defer in.mu.Unlock()
			in.announceChange()
		}).Stop()
	}
	for {
		changed := in.nextChange()
		clients, all := in.listWarmClients(req.GetClients())
		someSuffice := late.Load() && in.isAnyClientWarm(req.GetClients())
		if all || someSuffice || in.isClosed() {
			return &wire.WarmResp{Clients: clients}, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			clients, _ := in.listWarmClients(nil)
			return &wire.WarmResp{Clients: clients}, nil
		case <-t.ctx.Done():
			return nil, wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down")
		}
	}
}
