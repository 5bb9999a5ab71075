package store

import (
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// labelBytesMax bounds the ids, nonces, names and hashes in the tables. Longer
	// values are refused.
	labelBytesMax = 128
	// noteBytesMax bounds text that is stored only for display. Longer text is
	// truncated, because an abort or a fence must not fail because of its reason.
	noteBytesMax = 256
)

// worker is the stored form of a wire.WorkerRow. It is immutable once in the table.
type worker struct {
	id          string
	name        string
	incarnation uint64
	nonce       []byte
	host        string
	userPort    uint32
	mgmtPort    uint32
	mgmtHost    string // host of the management port; empty if it equals host
	relayAddr   string
	webURL      string
	zone        string
	capacity    uint64
	// state is ACTIVE, DRAINING or FENCED.
	state wire.WorkerState
	// untilRegister means that the next registration makes the worker active. Fencing
	// an active worker sets it. A fenced worker without it was being drained, and the
	// drain survives the restart.
	untilRegister bool
	version       string
	reason        string
	processEnded  bool // fenced because its process had ended
	// job is the worker's latest drain while it is draining, and 0 while it is active.
	// Invariant: an open drain is its worker's job.
	job uint64
	// place identifies the lock file of the incarnation's data directory.
	place place
	// stateVersion is the newest state version that the incarnation's application reads.
	stateVersion uint32
	// idleBatch is the number of the incarnation's last MoveIdle.
	idleBatch uint64
	hash      uint64
}

// place identifies the lock file of a data directory, during one boot of one machine. It is
// the stored form of a wire.Place.
type place struct {
	boot          string
	device, inode uint64
	local         bool
}

func placeOf(p *wire.Place) place {
	return place{boot: p.GetBoot(), device: p.GetDevice(), inode: p.GetInode(), local: p.GetLocal()}
}

func (p place) proto() *wire.Place {
	if p == (place{}) {
		return nil
	}
	return &wire.Place{Boot: p.boot, Device: p.device, Inode: p.inode, Local: p.local}
}

// provesEndOf reports whether a process at p proves that the process at old has ended.
// Both must hold the same local lock file, which the kernel grants to one process at a
// time. A lock on a network file system proves nothing.
func (p place) provesEndOf(old place) bool {
	return p == old && p.local && p.boot != "" && p.inode != 0
}

func lessWorker(a, b *worker) bool { return a.id < b.id }

// setWorker inserts or replaces a worker, which is then immutable.
func (s *Store) setWorker(w *worker) {
	if old := s.worker(w.id); old != nil {
		s.sum ^= old.hash
	}
	w.hash = s.h.hashWorker(w)
	s.sum ^= w.hash
	s.workers.Set(w)
}

// isValidOwner reports whether o may act: its incarnation is the worker's current incarnation
// and not fenced (S2). Validity is looked up rather than stored in each session, so
// that fencing a worker with a million sessions is one small command.
func (s *Store) isValidOwner(o owner) bool {
	w := s.worker(o.worker)
	return w != nil && w.incarnation == o.incarnation && w.state != wire.WorkerState_WORKER_STATE_FENCED
}

func (s *Store) applyRegisterWorker(c *wire.RegisterWorker, res *wire.Result) {
	if !validLabel(c.GetId()) || !validLabel(string(c.GetNonce())) || len(c.GetName()) > labelBytesMax ||
		len(c.GetZone()) > labelBytesMax || len(c.GetVersion()) > labelBytesMax ||
		len(c.GetEndpoint().GetHost()) > noteBytesMax || len(c.GetPlace().GetBoot()) > labelBytesMax ||
		len(c.GetEndpoint().GetMgmtHost()) > noteBytesMax || len(c.GetEndpoint().GetRelayAddr()) > noteBytesMax ||
		len(c.GetEndpoint().GetWebUrl()) > wire.WebURLBytesMax {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	old := s.worker(c.GetId())
	var current uint64
	state := wire.WorkerState_WORKER_STATE_ACTIVE
	reason, drain := "", uint64(0)
	if old != nil {
		if string(old.nonce) == string(c.GetNonce()) {
			res.Duplicate = true
			res.Epoch = old.incarnation
			return
		}
		current = old.incarnation
		if old.state != wire.WorkerState_WORKER_STATE_ACTIVE && !old.untilRegister {
			state, reason, drain = wire.WorkerState_WORKER_STATE_DRAINING, old.reason, old.job
		}
	}
	// Compare-and-set, so that two processes with the same worker id do not keep
	// replacing each other.
	if c.GetPredecessor() != current {
		res.Code = wire.Code_PREDECESSOR_MISMATCH
		res.Current = current
		return
	}
	at := placeOf(c.GetPlace())
	if old != nil && old.state != wire.WorkerState_WORKER_STATE_FENCED && !at.provesEndOf(old.place) {
		res.Code = wire.Code_PREDECESSOR_ALIVE
		res.Current = current
		return
	}
	if state == wire.WorkerState_WORKER_STATE_ACTIVE {
		s.endDrainOf(old, "the worker started again")
	}
	res.Epoch = s.allocateEpoch()
	s.setWorker(&worker{
		id:           c.GetId(),
		name:         c.GetName(),
		incarnation:  res.Epoch,
		nonce:        c.GetNonce(),
		host:         c.GetEndpoint().GetHost(),
		userPort:     c.GetEndpoint().GetUserPort(),
		mgmtPort:     c.GetEndpoint().GetMgmtPort(),
		mgmtHost:     c.GetEndpoint().GetMgmtHost(),
		relayAddr:    c.GetEndpoint().GetRelayAddr(),
		webURL:       c.GetEndpoint().GetWebUrl(),
		zone:         c.GetZone(),
		capacity:     c.GetCapacity(),
		state:        state,
		version:      c.GetVersion(),
		reason:       reason,
		job:          drain,
		stateVersion: c.GetStateVersion(),
		place:        at,
	})
	s.emitEvent(Event{Kind: EventWorker, Worker: c.GetId()})
}

func (s *Store) applyFenceWorker(c *wire.FenceWorker, res *wire.Result) {
	old := s.worker(c.GetId())
	switch {
	case old == nil:
		res.Code = wire.Code_UNKNOWN_WORKER
		return
	case old.incarnation != c.GetIncarnation():
		res.Code = wire.Code_STALE_INCARNATION
		res.Current = old.incarnation
		return
	case old.state == wire.WorkerState_WORKER_STATE_FENCED:
		res.Duplicate = true
		return
	case c.GetVoterConfig() < s.voterConfig:
		// The voters have changed since they agreed to this fence, so their agreement no
		// longer counts.
		res.Code = wire.Code_LEASE_OTHER_CONFIG
		res.Current = s.voterConfig
		return
	}
	w := *old
	w.untilRegister = old.state == wire.WorkerState_WORKER_STATE_ACTIVE || old.untilRegister
	w.state = wire.WorkerState_WORKER_STATE_FENCED
	w.reason, w.processEnded = truncateNote(c.GetReason()), c.GetProcessEnded()
	s.setWorker(&w)
	s.emitEvent(Event{Kind: EventWorker, Worker: w.id})
}

func (s *Store) applySetWorkerState(c *wire.SetWorkerState, res *wire.Result) {
	old := s.worker(c.GetId())
	state := c.GetState()
	switch {
	case state != wire.WorkerState_WORKER_STATE_ACTIVE && state != wire.WorkerState_WORKER_STATE_DRAINING:
		res.Code = wire.Code_BAD_REQUEST
		return
	case old == nil:
		res.Code = wire.Code_UNKNOWN_WORKER
		return
	case c.GetIncarnation() != 0 && c.GetIncarnation() != old.incarnation:
		res.Code = wire.Code_STALE_INCARNATION
		res.Current = old.incarnation
		return
	case old.state == wire.WorkerState_WORKER_STATE_FENCED:
		res.Code = wire.Code_WORKER_FENCED
		return
	}
	until := c.GetUntilRegister() && state == wire.WorkerState_WORKER_STATE_DRAINING
	if old.state == state && old.untilRegister == until {
		res.Duplicate = true
		return
	}
	w := *old
	w.state, w.untilRegister, w.reason = state, until, truncateNote(c.GetBy())
	if state == wire.WorkerState_WORKER_STATE_ACTIVE {
		s.endDrainOf(old, "undrained by "+c.GetBy())
		w.job = 0
	}
	s.setWorker(&w)
	s.emitEvent(Event{Kind: EventWorker, Worker: w.id})
}

// applyRemoveWorker removes a worker's row. Its incarnations stay invalid, because
// their numbers are never reused (S1).
func (s *Store) applyRemoveWorker(c *wire.RemoveWorker, res *wire.Result) {
	old := s.worker(c.GetId())
	switch {
	case !validLabel(c.GetId()):
		res.Code = wire.Code_BAD_REQUEST
		return
	case old == nil:
		res.Duplicate = true
		return
	case old.incarnation != c.GetIncarnation():
		res.Code = wire.Code_STALE_INCARNATION
		res.Current = old.incarnation
		return
	case old.state == wire.WorkerState_WORKER_STATE_ACTIVE:
		res.Code = wire.Code_BAD_REQUEST
		return
	case s.ownsAny(old.id):
		res.Code = wire.Code_SESSIONS_LEFT
		return
	}
	s.endDrainOf(old, "the worker left")
	s.sum ^= s.worker(old.id).hash
	s.workers.Delete(old)
	s.emitEvent(Event{Kind: EventWorker, Worker: old.id})
}

// ownsAny reports whether any incarnation of the worker is a session's owner.
func (s *Store) ownsAny(id string) bool {
	for o, g := range s.byOwner {
		if o.worker == id && g.ids.Len() > 0 {
			return true
		}
	}
	return false
}

// applyReadMarker confirms that an incarnation is still valid at this log position,
// which makes a read from its memory linearizable.
func (s *Store) applyReadMarker(c *wire.ReadMarker, res *wire.Result) {
	if !s.isValidOwner(ownerOf(c.GetOwner())) {
		res.Code = wire.Code_STALE_INCARNATION
	}
}

// CheckReadMarker returns the result that a ReadMarker would have if it were applied next.
func (s *Store) CheckReadMarker(m *wire.ReadMarker) *wire.Result {
	res := &wire.Result{Position: s.position}
	s.applyReadMarker(m, res)
	return res
}

func (s *Store) applyLocate(c *wire.Locate, res *wire.Result) {
	res.Location = s.Location(c.GetSession())
}

// validLabel reports whether v is acceptable as an id or nonce.
func validLabel(v string) bool { return v != "" && len(v) <= labelBytesMax }

// truncateNote truncates text to noteBytesMax without splitting a rune, because invalid UTF-8
// cannot be written to a snapshot.
func truncateNote(v string) string {
	if len(v) <= noteBytesMax {
		return v
	}
	n := noteBytesMax
	for n > 0 && !utf8.RuneStart(v[n]) {
		n--
	}
	return v[:n]
}
