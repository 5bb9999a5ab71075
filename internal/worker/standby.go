package worker

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/locate"
	"github.com/baton-cluster/baton/store"
)

const (
	// standbysMax bounds the standby clients at a worker: two for each connection
	// that a node accepts by default.
	standbysMax = 200_000
	// standbysPerSession equals the number of clients that a session's row can
	// hold. Listeners do not count.
	standbysPerSession = wire.ClientWindowsMax
	// standbysPerIdentity is one user's share of standbysMax.
	standbysPerIdentity = standbysMax / 16
)

// standbys holds the clients that wait here in case their session's owner is
// lost. It only speeds up failover: it reads the local state machine, which may
// lag, and every Attach still goes through the log.
type standbys struct {
	w *Worker

	mu         sync.Mutex
	count      int
	byIdentity map[string]int
	bySession  map[string][]*standby          // standbys that are not listeners, by session, oldest first
	listeners  map[string]map[string]*standby // standbys that are listeners, by session and attachment name
}

// standby is a client that waits in standbys. Its stream's goroutine already
// reads frames, as for an attachment that is not open yet.
type standby struct {
	att      *attachment
	req      *wire.AttachReq
	identity string
	// renew is Admission.Renew.
	renew func() (*wire.Grant, error)

	mu sync.Mutex
	// owner and epoch are the session's last valid owner and epoch that this node
	// has seen.
	owner    *wire.Owner
	epoch    uint64
	over     bool // the client no longer stands by: it is attaching, was redirected, or has left
	renewing bool // renew is running
}

// addStandby registers a standby. It returns the standby that it evicted, if any: the
// former stream of the same listener, or a stream of the user who has the most
// places in the session (P9).
func (b *standbys) addStandby(sb *standby) (former *standby, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	id := sb.req.GetSession()
	full := b.count >= standbysMax || sb.identity != "" && b.byIdentity[sb.identity] >= standbysPerIdentity
	if sb.att.listens {
		former = b.listeners[id][sb.att.name]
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
	case !sb.att.listens:
		b.bySession[id] = append(b.bySession[id], sb)
	case b.listeners[id] == nil:
		b.listeners[id] = map[string]*standby{sb.att.name: sb}
	default:
		b.listeners[id][sb.att.name] = sb
	}
	return former, nil
}

// chooseStandbyToEvict returns the oldest standby of the user who has the most
// standbys in list. It returns nil unless that user has at least two more than
// identity.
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
	if of := b.listeners[id]; of[sb.att.name] == sb {
		b.adjustCounts(sb, -1)
		delete(of, sb.att.name)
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

// listMatching returns the standbys of a session and an identity. An empty id or identity
// stands for all.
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

// listBySession returns the standbys of a session; some may have ended.
func (b *standbys) listBySession(session string) []*standby {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.AppendSeq(slices.Clip(b.bySession[session]), maps.Values(b.listeners[session]))
}

// listByClient returns the standbys of att's client.
func (b *standbys) listByClient(session string, att *attachment) (list []*standby) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if sb := b.listeners[session][att.name]; sb != nil {
		list = append(list, sb)
	}
	for _, sb := range b.bySession[session] {
		if sb.att.name == att.name {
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

// serveStandby keeps a client's stream until its session's owner is lost. Nothing
// is kept for a client without access to the session.
func (b *standbys) serveStandby(link Link, f *wire.AttachReq, renew func() (*wire.Grant, error)) {
	if err := checkIDs(f.GetSession(), f.GetInstance()); err != nil {
		endWithError(link, err)
		return
	}
	if b.w.refuseIfUnavailable(link) {
		return
	}
	ctx, cancel := context.WithTimeout(b.w.ctx, locate.Timeout)
	loc, err := b.w.locateAndCheckAccess(ctx, f)
	cancel()
	if err != nil {
		endWithError(link, err)
		return
	}
	if loc.GetCell() != b.w.router.OwnCell() { // no node of this cell can become its owner
		if to := b.w.nodeInfo(loc.GetOwner().GetWorker()); to != nil && loc.GetValid() {
			_ = link.Send(redirectFrame(to, loc.GetEpoch()))
		}
		link.Bye(wire.Code_NOT_OWNER, "attach at the owner")
		return
	}
	sb := &standby{
		att:      newAttachmentFromRequest(link, f),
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
		Owner: b.w.nodeInfo(loc.GetOwner().GetWorker()), Epoch: loc.GetEpoch(),
	}}})
	b.followFailover(sb)
	if b.w.closed.Load() {
		link.Bye(wire.Code_SHUTTING_DOWN, "the node is shutting down")
	}
	b.w.serveFrames(sb.att, f.GetSession())
	b.removeStandby(sb)
	sb.mu.Lock()
	sb.over = true
	sb.mu.Unlock()
	b.w.detachClient(sb.att, f.GetSession())
}

// followFailover attaches or redirects a standby if the local state machine shows
// that its session has failed over. A move away from an incarnation that is
// still valid was planned, and the client follows it by itself. Any other
// change of owner counts, also if several changes are seen at once.
func (b *standbys) followFailover(sb *standby) {
	sb.mu.Lock()
	defer sb.mu.Unlock()
	if sb.over || sb.renewing {
		return
	}
	var loc *wire.Location
	var planned bool
	b.w.cfg.View(func(st *store.Reader) {
		loc = st.Location(sb.req.GetSession())
		planned = sb.owner != nil && st.IsValidOwner(sb.owner) && st.OwnedThroughMigration(sb.req.GetSession())
	})
	here := loc.GetOwner().GetWorker() == b.w.cfg.ID
	switch {
	case loc.GetGone() == wire.Code_OTHER_CELL:
		sb.disconnectLocked(wire.Code_RETRY, "the session has moved to another cell: it has another successor")
	case !loc.GetFound() || loc.GetFirstEpoch() > sb.att.grant.GetFirstEpoch():
		sb.disconnectLocked(wire.Code_RETRY, "the session has ended")
	case loc.GetEpoch() <= sb.epoch || !loc.GetValid():
	case planned && here:
		sb.disconnectLocked(wire.Code_RETRY, "the session has moved here: it has another successor")
	case planned:
		sb.owner, sb.epoch = loc.GetOwner(), loc.GetEpoch()
	case here && sb.renew != nil:
		sb.renewing = true
		b.w.spawn(func() { b.reauthorizeAndAttach(sb, loc) })
	case here:
		b.attachStandby(sb, loc)
	default:
		if to := b.w.nodeInfo(loc.GetOwner().GetWorker()); to != nil {
			_ = sb.att.link.Send(redirectFrame(to, loc.GetEpoch()))
		}
		sb.disconnectLocked(wire.Code_NOT_OWNER, "attach at the owner")
	}
}

// disconnectLocked ends the standby's stream. sb.mu is held.
func (sb *standby) disconnectLocked(code wire.Code, message string) {
	sb.over = true
	sb.att.link.Bye(code, message)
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

// reauthorizeAndAttach authorizes a standby client again, because its grant may
// be days old, and then attaches it.
func (b *standbys) reauthorizeAndAttach(sb *standby, loc *wire.Location) {
	grant, err := sb.renew()
	sb.mu.Lock()
	defer sb.mu.Unlock()
	if err == nil && !sb.att.listens {
		err = checkMayCall(grant)
	}
	switch {
	case sb.over:
	case err != nil:
		sb.disconnectLocked(wire.CodeOf(err), errorMessage(err))
	default:
		grant.FirstEpoch, grant.SecretVersion = sb.att.grant.GetFirstEpoch(), sb.att.grant.GetSecretVersion()
		grant.Login, sb.att.grant = sb.att.grant.GetLogin(), grant
		b.attachStandby(sb, loc)
	}
}

// attachStandby queues the operation that attaches a standby client here. It
// does not block. sb.mu is held, so that a detach of the client is queued after
// the attach.
func (b *standbys) attachStandby(sb *standby, loc *wire.Location) {
	sb.over = true
	b.removeStandby(sb)
	if loc.GetOwner().GetIncarnation() != b.w.Incarnation() {
		sb.att.link.Bye(wire.Code_RETRY, "the node has registered again in the meantime: retry")
		return
	}
	open := attachOp
	if sb.att.listens {
		open = listenOp
	}
	attached := make(chan bool, 1)
	b.w.withSession(sb.req.GetSession(), func(s *session) { s.enqueueOp(open(sb.att, sb.req, loc, attached)) })
}

// followSessionFailover calls followFailover for the standbys of a session that has
// changed.
func (b *standbys) followSessionFailover(session string) {
	for _, sb := range b.listBySession(session) {
		b.followFailover(sb)
	}
}

// disconnectClient ends the standbys of a client that is attaching here
// directly: two attachments of one instance would displace each other.
func (b *standbys) disconnectClient(session string, att *attachment) {
	for _, sb := range b.listByClient(session, att) {
		sb.disconnect(wire.Code_RETRY, "the client attaches here by itself")
	}
}

// disconnectAll ends the streams of all standbys.
func (b *standbys) disconnectAll(code wire.Code, message string) {
	for _, sb := range b.listAll() {
		sb.disconnect(code, message)
	}
}

// Standbys counts the clients that stand by here.
func (w *Worker) Standbys() int {
	w.standbys.mu.Lock()
	defer w.standbys.mu.Unlock()
	return w.standbys.count
}
