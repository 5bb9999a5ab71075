package ingress

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/internal/locate"
)

const (
	// standbysMax bounds the idle streams that clients keep to this worker in case their session's owner fails. It
	// allows two for each connection that a node accepts by default.
	standbysMax = 200_000
	// standbysPerSession bounds the clients that wait here for the failover of one session. It equals the number of
	// clients that can be attached to a session. Listeners do not count.
	standbysPerSession = wire.ClientWindowsMax
	// standbysPerIdentity bounds the streams that one user keeps to this worker in case of a failover.
	standbysPerIdentity = standbysMax / 16
)

// standbys holds the idle streams that clients keep to this node, their session's successor, in case the owner fails.
// When the local replica shows the failover, the clients are attached here or redirected. This only saves time: the
// replica may lag, and the attach is checked like any other.
type standbys struct {
	s *Server

	mu         sync.Mutex
	count      int
	byIdentity map[string]int
	bySession  map[string][]*standby          // standbys that are not listeners, by session, oldest first
	listeners  map[string]map[string]*standby // standbys that are listeners, by session and attachment name
}

// standby is one client's idle stream to this node, on which it waits in case its session's owner fails. The stream's
// goroutine already reads frames, so that it serves the client as soon as the client is attached.
type standby struct {
	link     Link
	client   Client
	req      *wire.AttachReq
	identity string
	// renew, if set, repeats the client's authorization before the client is attached, because the first result may be
	// old by then.
	renew func() (*wire.Grant, error)

	mu    sync.Mutex
	grant *wire.Grant
	// owner and epoch are the session's last valid owner and epoch that this node
	// has seen.
	owner    *wire.Owner
	epoch    uint64
	over     bool // the client no longer stands by: it is attaching, was redirected, or has left
	renewing bool // the client's authorization is being repeated
}

// addStandby registers a client that waits here for a failover. It fails with TOO_MANY at a limit. It returns the entry
// that it has evicted, if any, whose stream the caller must end. That is the same listener's former stream or, in a
// full session, a stream of the user who has the most (P9).
func (b *standbys) addStandby(sb *standby) (former *standby, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	id := sb.req.GetSession()
	full := b.count >= standbysMax || sb.identity != "" && b.byIdentity[sb.identity] >= standbysPerIdentity
	if sb.req.GetListen() {
		former = b.listeners[id][sb.client.Name()]
	} else if len(b.bySession[id]) >= standbysPerSession {
		former = chooseStandbyToEvict(b.bySession[id], sb.identity)
		full = full || former == nil
	}
	if full {
		return nil, wire.Errorf(wire.Code_TOO_MANY, "too many clients stand by here: attach without standby")
	}
	if former != nil {
		b.removeLocked(former)
	}
	if b.bySession == nil {
		b.bySession, b.listeners, b.byIdentity = map[string][]*standby{}, map[string]map[string]*standby{}, map[string]int{}
	}
	b.adjustCounts(sb, 1)
	switch {
	case !sb.req.GetListen():
		b.bySession[id] = append(b.bySession[id], sb)
	case b.listeners[id] == nil:
		b.listeners[id] = map[string]*standby{sb.client.Name(): sb}
	default:
		b.listeners[id][sb.client.Name()] = sb
	}
	return former, nil
}

// chooseStandbyToEvict picks the waiting stream that gives up its place in a full session for a new stream of the given
// user. It is the oldest stream of the user who has the most. It returns nil unless that user has at least two more
// than the new stream's user.
func chooseStandbyToEvict(list []*standby, identity string) *standby {
	count := map[string]int{}
	for _, sb := range list {
		count[sb.identity]++
	}
	most := slices.MaxFunc(list, func(a, b *standby) int { return count[a.identity] - count[b.identity] })
	if count[most.identity] < count[identity]+2 {
		return nil
	}
	return most
}

func (b *standbys) adjustCounts(sb *standby, n int) {
	b.count += n
	if b.byIdentity[sb.identity] += n; b.byIdentity[sb.identity] == 0 {
		delete(b.byIdentity, sb.identity)
	}
}

func (b *standbys) removeStandby(sb *standby) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.removeLocked(sb)
}

func (b *standbys) removeLocked(sb *standby) {
	id := sb.req.GetSession()
	if of := b.listeners[id]; of[sb.client.Name()] == sb {
		b.adjustCounts(sb, -1)
		delete(of, sb.client.Name())
		if len(of) == 0 {
			delete(b.listeners, id)
		}
	}
	if list, i := b.bySession[id], slices.Index(b.bySession[id], sb); i >= 0 {
		b.adjustCounts(sb, -1)
		// Copy the list, because callers of listBySession may still read its array.
		b.bySession[id] = append(list[:i:i], list[i+1:]...)
	}
	if len(b.bySession[id]) == 0 {
		delete(b.bySession, id)
	}
}

// listMatching returns the clients of one user that wait here for the failover of one session. An empty session id
// selects all sessions, and an empty identity all users.
func (b *standbys) listMatching(id, identity string) []*standby {
	b.mu.Lock()
	none := identity != "" && b.byIdentity[identity] == 0
	b.mu.Unlock()
	var list []*standby
	switch {
	case none:
	case id != "":
		list = slices.Clone(b.listBySession(id))
	default:
		list = b.listAll()
	}
	return slices.DeleteFunc(list, func(sb *standby) bool { return identity != "" && sb.identity != identity })
}

// listBySession returns the clients that wait here for a session's failover. The streams of some may have ended
// already.
func (b *standbys) listBySession(session string) []*standby {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.AppendSeq(slices.Clip(b.bySession[session]), maps.Values(b.listeners[session]))
}

// listByClient returns the streams on which the named client waits here for the session's failover.
func (b *standbys) listByClient(session, name string) (list []*standby) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if sb := b.listeners[session][name]; sb != nil {
		list = append(list, sb)
	}
	for _, sb := range b.bySession[session] {
		if sb.client.Name() == name {
			list = append(list, sb)
		}
	}
	return list
}

func (b *standbys) listAll() []*standby {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := make([]*standby, 0, b.count)
	for _, list := range b.bySession {
		out = append(out, list...)
	}
	for _, of := range b.listeners {
		out = slices.AppendSeq(out, maps.Values(of))
	}
	return out
}

// serveStandby serves the stream of a client that waits here in case its session's owner fails. It checks the client's
// access, registers the stream, and returns when the stream has ended. After a failover to this node, the same stream
// carries the client's requests.
func (b *standbys) serveStandby(link Link, f *wire.AttachReq, renew func() (*wire.Grant, error)) {
	if err := checkIDs(f.GetSession(), f.GetInstance()); err != nil {
		endWithError(link, err)
		return
	}
	if b.s.refuseIfUnavailable(link) {
		return
	}
	ctx, cancel := context.WithTimeout(b.s.ctx, locate.Timeout)
	loc, err := b.s.locateAndCheckAccess(ctx, f)
	cancel()
	if err != nil {
		endWithError(link, err)
		return
	}
	if loc.GetCell() != b.s.cfg.Router.OwnCell() { // no node of this cell can become its owner
		if to := b.s.nodeInfo(loc.GetOwner().GetWorker()); to != nil && loc.GetValid() {
			_ = link.Send(redirectFrame(to, loc.GetEpoch()))
		}
		link.Bye(wire.Code_NOT_OWNER, "attach at the owner")
		return
	}
	sb := &standby{
		link:     link,
		client:   b.s.cfg.Sessions.NewClient(link, f),
		grant:    f.GetGrant(),
		req:      f,
		identity: f.GetGrant().GetIdentity(),
		renew:    renew,
		owner:    loc.GetOwner(),
		epoch:    loc.GetEpoch(),
	}
	if f.GetEpoch() > 0 && f.GetEpoch() < loc.GetEpoch() && loc.GetValid() {
		// The client has missed a change of owner. Keep its older epoch, so that
		// followFailover attaches or redirects it at once.
		sb.epoch, sb.owner = f.GetEpoch(), nil
	}
	former, err := b.addStandby(sb)
	if err != nil {
		endWithError(link, err)
		return
	}
	if former != nil {
		// Disconnect the evicted standby: its client would otherwise wait forever.
		former.disconnect(wire.Code_RETRY, "another stream has taken this one's place")
	}
	_ = link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Standing{Standing: &wire.Standing{
		Owner: b.s.nodeInfo(loc.GetOwner().GetWorker()), Epoch: loc.GetEpoch(),
	}}})
	b.followFailover(sb)
	if b.s.ctx.Err() != nil {
		link.Bye(wire.Code_SHUTTING_DOWN, "the node is shutting down")
	}
	sb.client.ServeFrames()
	b.removeStandby(sb)
	sb.mu.Lock()
	sb.over = true
	sb.mu.Unlock()
	sb.client.Detach()
}

// followFailover checks in the local replica whether a waiting client's session has failed over. If so, it attaches the
// client here, or redirects it to the new owner. A move away from an incarnation that is still valid was planned, and
// the client follows it by itself. Any other change of owner counts as a failover, even if several changes are seen at
// once.
func (b *standbys) followFailover(sb *standby) {
	sb.mu.Lock()
	defer sb.mu.Unlock()
	if sb.over || sb.renewing {
		return
	}
	var loc *wire.Location
	var planned bool
	b.s.cfg.View(func(st *state.Reader) {
		loc = st.Location(sb.req.GetSession())
		planned = sb.owner != nil && st.IsValidOwner(sb.owner) && st.OwnedThroughMigration(sb.req.GetSession())
	})
	here := loc.GetOwner().GetWorker() == b.s.cfg.ID
	switch {
	case loc.GetGone() == wire.Code_OTHER_CELL:
		sb.disconnectLocked(wire.Code_RETRY, "the session has moved to another cell: it has another successor")
	case !loc.GetFound() || loc.GetFirstEpoch() > sb.grant.GetFirstEpoch():
		sb.disconnectLocked(wire.Code_RETRY, "the session has ended")
	case loc.GetEpoch() <= sb.epoch || !loc.GetValid():
	case planned && here:
		sb.disconnectLocked(wire.Code_RETRY, "the session has moved here: it has another successor")
	case planned:
		sb.owner, sb.epoch = loc.GetOwner(), loc.GetEpoch()
	case here && sb.renew != nil:
		sb.renewing = true
		b.s.cfg.Spawn(func() { b.reauthorizeAndAttach(sb, loc) })
	case here:
		b.attachStandby(sb, loc)
	default:
		if to := b.s.nodeInfo(loc.GetOwner().GetWorker()); to != nil {
			_ = sb.link.Send(redirectFrame(to, loc.GetEpoch()))
		}
		sb.disconnectLocked(wire.Code_NOT_OWNER, "attach at the owner")
	}
}

// disconnectLocked ends the standby's stream. sb.mu is held.
func (sb *standby) disconnectLocked(code wire.Code, message string) {
	sb.over = true
	sb.link.Bye(code, message)
}

// disconnect ends the standby's stream, unless the client no longer stands by.
// It locks sb.mu.
func (sb *standby) disconnect(code wire.Code, message string) {
	sb.mu.Lock()
	defer sb.mu.Unlock()
	if !sb.over {
		sb.disconnectLocked(code, message)
	}
}

// reauthorizeAndAttach attaches a client that has waited here for a failover. It first repeats the client's
// authorization, which may be days old.
func (b *standbys) reauthorizeAndAttach(sb *standby, loc *wire.Location) {
	grant, err := sb.renew()
	sb.mu.Lock()
	defer sb.mu.Unlock()
	if err == nil && !sb.req.GetListen() {
		err = CheckMayCall(grant)
	}
	switch {
	case sb.over:
	case err != nil:
		sb.disconnectLocked(wire.CodeOf(err), wire.AsError(err).Message)
	default:
		grant.FirstEpoch, grant.SecretVersion = sb.grant.GetFirstEpoch(), sb.grant.GetSecretVersion()
		grant.Login, sb.grant = sb.grant.GetLogin(), grant
		b.attachStandby(sb, loc)
	}
}

// attachStandby queues the operation that attaches a client that has waited here for a failover. It does not block.
// sb.mu is held, so that a detach of the client is queued after the attach.
func (b *standbys) attachStandby(sb *standby, loc *wire.Location) {
	sb.over = true
	b.removeStandby(sb)
	if loc.GetOwner().GetIncarnation() != b.s.cfg.Incarnation() {
		sb.link.Bye(wire.Code_RETRY, "the node has registered again in the meantime: retry")
		return
	}
	sb.client.QueueAttach(sb.req, loc, sb.grant)
}

// followSessionFailover attaches or redirects the clients that wait here for a session's failover, if that has
// happened. It is called whenever the session changes in the local replica.
func (b *standbys) followSessionFailover(session string) {
	for _, sb := range b.listBySession(session) {
		b.followFailover(sb)
	}
}

// disconnectClient ends the streams on which a client waits here for a failover, because the client now attaches here
// on another stream. Two attachments of one client instance would displace each other.
func (b *standbys) disconnectClient(session, name string) {
	for _, sb := range b.listByClient(session, name) {
		sb.disconnect(wire.Code_RETRY, "the client attaches here by itself")
	}
}

// disconnectAll ends the streams of all standbys.
func (b *standbys) disconnectAll(code wire.Code, message string) {
	for _, sb := range b.listAll() {
		sb.disconnect(code, message)
	}
}

// Standbys returns the number of idle streams that clients keep to this node in case their session's owner fails.
func (s *Server) Standbys() int {
	s.standbys.mu.Lock()
	defer s.standbys.mu.Unlock()
	return s.standbys.count
}

// EndDeniedStandbys ends the standbys of one user in one session, if their access has ended. An empty session id selects
// all sessions, and an empty identity all users.
func (s *Server) EndDeniedStandbys(id, identity string) {
	for _, sb := range s.standbys.listMatching(id, identity) {
		s.endStandbyIfDenied(sb)
	}
}

// endStandbyIfDenied ends the stream of a client that waits here for a failover, if the local replica shows that the
// client's access has ended.
func (s *Server) endStandbyIfDenied(sb *standby) {
	sb.mu.Lock()
	defer sb.mu.Unlock()
	var why *wire.Error
	id := sb.req.GetSession()
	s.cfg.View(func(st *state.Reader) { why = DenialError(st, id, sb.grant) })
	if why != nil && !sb.over {
		sb.disconnectLocked(ErrCheckAgain.Code, ErrCheckAgain.Message)
	}
}
