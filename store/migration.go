package store

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// migration is the stored form of a wire.Migration. It is immutable once in the table.
// "Active" means phase BEGUN: begun, and neither pivoted nor ended (H3).
type migration struct {
	id          uint64
	nonce       []byte
	session     string
	source      owner
	target      owner
	sourceEpoch uint64
	targetEpoch uint64
	tokenHash   []byte
	deadlineUS  uint64
	phase       wire.Phase
	reason      wire.Reason
	priority    uint32
	by          string
	why         string
	digest      uint64
	begunUS     uint64
	endedUS     uint64
	pauseUS     uint64
	wallUS      int64
	job         uint64
	metadata    []note // sorted by key
	hash        uint64
}

// note is one entry of a migration's metadata.
type note struct{ key, value string }

func lessMigration(a, b *migration) bool { return a.id < b.id }

// abortMigrationOf aborts the row's active migration, if any, and returns the current
// row, which may be a new copy. Close, expiry and reassignment all call it, so that
// only a pivot ends an epoch without aborting the migration (H5, S2).
func (s *Store) abortMigrationOf(r *row, why string) *row {
	m := s.migration(r.migration)
	if m == nil {
		return r
	}
	s.abortMigration(m, why)
	return s.row(r.id)
}

// abortMigration ends an active migration, so that its session can be moved again.
func (s *Store) abortMigration(old *migration, why string) *migration {
	m := *old
	m.phase = wire.Phase_PHASE_ABORTED
	m.why = why
	m.endedUS = s.timeUS
	s.setMigration(&m)
	if r := s.row(m.session); r != nil && r.migration == m.id {
		r, keys := s.beginRowEdit(r)
		r.migration = 0
		s.endRowEdit(r, keys)
		s.emitEvent(Event{Kind: EventSession, Session: r.id, Worker: r.owner.worker, Migration: m.id})
	}
	s.emitEvent(Event{Kind: EventMigration, Session: m.session, Worker: m.source.worker, Migration: m.id})
	s.countAbort(m.job)
	s.pruneMigrations()
	return &m
}

func (s *Store) applyBeginMigration(c *wire.BeginMigration, res *wire.Result) {
	if id, ok := s.nonces[string(c.GetNonce())]; ok {
		res.Duplicate = true
		res.Migration = s.migration(id).proto()
		return
	}
	r, code := s.checkBeginMigration(c, res)
	if code != wire.Code_OK {
		res.Code = code
		return
	}
	m := &migration{
		id:          s.position,
		nonce:       c.GetNonce(),
		session:     c.GetSession(),
		source:      ownerOf(c.GetSource()),
		target:      ownerOf(c.GetTarget()),
		sourceEpoch: c.GetSourceEpoch(),
		tokenHash:   c.GetTokenHash(),
		deadlineUS:  c.GetDeadlineUs(),
		phase:       wire.Phase_PHASE_BEGUN,
		reason:      c.GetReason(),
		priority:    c.GetPriority(),
		by:          truncateNote(c.GetBy()),
		begunUS:     s.timeUS,
		wallUS:      s.wallUS,
		job:         c.GetJob(),
		metadata:    notesOf(c.GetMetadata()),
	}
	s.setMigration(m)
	r, keys := s.beginRowEdit(r)
	r.migration = m.id
	s.endRowEdit(r, keys)
	res.Migration = m.proto()
	s.emitEvent(Event{Kind: EventSession, Session: r.id, Worker: r.owner.worker, Migration: m.id})
	s.emitEvent(Event{Kind: EventMigration, Session: r.id, Worker: r.owner.worker, Migration: m.id})
}

// checkBeginMigration checks the preconditions of BeginMigration: owner and epoch match, both
// incarnations are valid, and the session has no active migration.
func (s *Store) checkBeginMigration(c *wire.BeginMigration, res *wire.Result) (*row, wire.Code) {
	source, target := ownerOf(c.GetSource()), ownerOf(c.GetTarget())
	r := s.row(c.GetSession())
	if r == nil {
		return nil, s.missingSessionCode(c.GetSession())
	}
	res.Before, res.After = r.change, r.change
	switch {
	case !validLabel(string(c.GetNonce())), len(c.GetTokenHash()) > labelBytesMax, wire.CheckMetadata(c.GetMetadata()) != nil:
		return nil, wire.Code_BAD_REQUEST
	case r.epoch != c.GetSourceEpoch():
		return nil, wire.Code_STALE_EPOCH
	case r.owner != source:
		return nil, wire.Code_SOURCE_STALE
	case !s.isValidOwner(source):
		return nil, wire.Code_NO_OWNER
	}
	switch code := s.checkTarget(r, target); {
	case code != wire.Code_OK && code != wire.Code_STATE_TOO_NEW:
		return nil, code
	case s.Cells().AnyWorker(target.worker).GetState() == wire.WorkerState_WORKER_STATE_DRAINING:
		return nil, wire.Code_TARGET_DRAINING
	case source.worker == target.worker:
		return nil, wire.Code_SAME_NODE
	case code != wire.Code_OK:
		return nil, code
	case r.migration != 0:
		return nil, wire.Code_MIGRATION_ACTIVE
	case c.GetDeadlineUs() <= s.timeUS:
		return nil, wire.Code_DEADLINE_PASSED
	}
	if code := s.checkJobMayBeginMove(c.GetJob(), source); code != wire.Code_OK {
		return nil, code
	}
	return r, wire.Code_OK
}

// checkTarget returns OK if a move may give the session to a worker of this cell or of another one.
func (s *Store) checkTarget(r *row, to owner) wire.Code {
	switch {
	case s.isForeignTarget(to):
		return s.checkForeignTarget(r, to)
	case !s.isValidOwner(to):
		return wire.Code_TARGET_STALE
	case !s.canRead(to, r):
		return wire.Code_STATE_TOO_NEW
	}
	return wire.Code_OK
}

// applyPivot makes the migration's target the session's owner, or exports the session to it.
func (s *Store) applyPivot(c *wire.CommitPivot, res *wire.Result) {
	m := s.migration(c.GetMigration())
	if m == nil {
		res.Code = wire.Code_UNKNOWN_MIGRATION
		return
	}
	res.Migration = m.proto()
	r := s.row(m.session)
	if r != nil {
		res.Before, res.After = r.change, r.change
	}
	switch m.phase {
	case wire.Phase_PHASE_BEGUN:
	case wire.Phase_PHASE_PIVOTED, wire.Phase_PHASE_COMPLETED:
		if p, _ := s.cells.exported.Get(m.session); p.GetRow().GetMigration() == m.id && c.GetDigest() == m.digest {
			res.Duplicate = true
			return
		}
		if r == nil || r.epoch != m.targetEpoch || c.GetDigest() != m.digest {
			res.Code = wire.Code_MIGRATION_PIVOTED
			return
		}
		res.Duplicate = true
		res.Epoch = r.epoch
		res.Row = r.proto()
		return
	default:
		res.Code = wire.Code_MIGRATION_ENDED
		return
	}
	if res.Code = s.checkPivot(m, r, c); res.Code != wire.Code_OK {
		return
	}
	s.pivotToTarget(m, r, c, res)
}

// checkPivot enforces H2. It refuses a pivot if the migration no longer applies to the
// session, or if the source could still change the session.
func (s *Store) checkPivot(m *migration, r *row, c *wire.CommitPivot) wire.Code {
	switch {
	case s.timeUS > m.deadlineUS:
		return wire.Code_DEADLINE_PASSED
	case r == nil:
		return s.missingSessionCode(m.session)
	case r.epoch != m.sourceEpoch:
		return wire.Code_STALE_EPOCH
	case r.owner != m.source:
		return wire.Code_SOURCE_STALE
	// The source must attest its freeze, unless it can no longer write (S2). The
	// attestation names the migration, so that a freeze from an aborted attempt is not
	// accepted (H1).
	case s.isValidOwner(m.source) && c.GetAttested() != m.id:
		return wire.Code_NOT_ATTESTED
	}
	code := s.checkTarget(r, m.target) // the source may have upgraded the session since the migration began
	if code != wire.Code_TARGET_STALE && c.GetChange() != r.change {
		return wire.Code_CHANGE_MISMATCH
	}
	return code
}

func (s *Store) pivotToTarget(old *migration, r *row, c *wire.CommitPivot, res *wire.Result) {
	m := *old
	if s.isForeignTarget(m.target) {
		if res.Code = s.exportSession(r, m.target, false, len(c.GetWarm()) > 0); res.Code != wire.Code_OK {
			return
		}
	} else {
		r, keys := s.beginRowEdit(r)
		s.giveToTarget(r, m.target, ownerChange{reason: reasonLabel(m.reason), by: m.by, migration: m.id}, c.GetWarm())
		s.markChanged(r, res)
		s.endRowEdit(r, keys)
		m.targetEpoch, res.Epoch, res.Row = r.epoch, r.epoch, r.proto()
	}
	m.phase = wire.Phase_PHASE_PIVOTED
	m.digest = c.GetDigest()
	s.setMigration(&m)
	s.countMove(m.job)
	res.Migration = m.proto()
	s.emitEvent(Event{Kind: EventMigration, Session: m.session, Worker: m.target.worker, Migration: m.id})
}

// giveToTarget makes the target of a move the owner, and attaches the clients that have connected to it.
func (s *Store) giveToTarget(r *row, to owner, change ownerChange, warm [][]byte) {
	clients := r.warmClients(warm)
	s.assignOwner(r, to, change)
	s.detachAllClients(r, 0)
	for i, client := range clients {
		s.attachClient(r, client, uint64(i)+1)
	}
	r.migration = 0
}

// warmClients returns the clients that a pivot attaches at the target: the clients in warm,
// which have connected to the target, if they have a deduplication window. A session that is
// not shared keeps only the most recently attached client, so that a displaced client stays
// displaced.
func (r *row) warmClients(warm [][]byte) []string {
	var clients []string
	for _, b := range warm {
		client := string(b)
		if r.window(client) != nil && !slices.Contains(clients, client) {
			clients = append(clients, client)
		}
	}
	if r.shared || len(clients) < 2 {
		return clients
	}
	latest := clients[0]
	for _, client := range clients[1:] {
		if r.window(client).attached > r.window(latest).attached {
			latest = client
		}
	}
	return []string{latest}
}

func (s *Store) applyAbortMigration(c *wire.AbortMigration, res *wire.Result) {
	m := s.migration(c.GetMigration())
	if m == nil {
		res.Code = wire.Code_UNKNOWN_MIGRATION
		return
	}
	switch m.phase {
	case wire.Phase_PHASE_BEGUN:
		m = s.abortMigration(m, truncateNote(c.GetReason()))
	case wire.Phase_PHASE_PIVOTED, wire.Phase_PHASE_COMPLETED:
		res.Code = wire.Code_MIGRATION_PIVOTED
	default:
		res.Duplicate = true
	}
	s.setChangePosition(m, res)
	res.Migration = m.proto()
}

// setChangePosition sets res.Before and res.After to the change position of the
// migration's session.
func (s *Store) setChangePosition(m *migration, res *wire.Result) {
	if r := s.row(m.session); r != nil {
		res.Before, res.After = r.change, r.change
	}
}

// applyEndMigration completes a pivoted migration, even if its session no longer exists.
func (s *Store) applyEndMigration(c *wire.EndMigration, res *wire.Result) {
	old := s.migration(c.GetMigration())
	if old == nil {
		res.Code = wire.Code_UNKNOWN_MIGRATION
		return
	}
	switch old.phase {
	case wire.Phase_PHASE_PIVOTED:
	case wire.Phase_PHASE_COMPLETED:
		res.Duplicate = true
		s.setChangePosition(old, res)
		res.Migration = old.proto()
		return
	default:
		res.Code = wire.Code_MIGRATION_ENDED
		s.setChangePosition(old, res)
		res.Migration = old.proto()
		return
	}
	m := *old
	m.phase = wire.Phase_PHASE_COMPLETED
	m.endedUS = s.timeUS
	m.pauseUS = c.GetPauseUs()
	s.setMigration(&m)
	s.recordPause(&m)
	s.countPause(m.job, m.pauseUS)
	s.setChangePosition(&m, res)
	res.Migration = m.proto()
	s.emitEvent(Event{Kind: EventSession, Session: m.session, Worker: m.target.worker, Migration: m.id})
	s.emitEvent(Event{Kind: EventMigration, Session: m.session, Worker: m.target.worker, Migration: m.id})
	s.pruneMigrations()
}

// recordPause adds a migration's pause to the session's history. The history is not
// session data, so the change position stays the same.
func (s *Store) recordPause(m *migration) {
	r := s.row(m.session)
	if r == nil || m.pauseUS == 0 {
		return
	}
	i := slices.IndexFunc(r.history, func(c ownerChange) bool { return c.migration == m.id })
	if i < 0 {
		return
	}
	r, keys := s.beginRowEdit(r)
	h := &r.history[i]
	h.pauseUS = m.pauseUS
	sum := s.h.hashOwnerChange(r, h)
	r.replacePartHash(h.sum, sum)
	h.sum = sum
	s.endRowEdit(r, keys)
}

// reasonLabel returns the name of a reason in a session's history. The names are part
// of the replicated state, so they are not derived from the enum's names.
func reasonLabel(r wire.Reason) string {
	switch r {
	case wire.Reason_REASON_PLANNED_MAINTENANCE:
		return "planned_maintenance"
	case wire.Reason_REASON_LOAD_BALANCING:
		return "load_balancing"
	case wire.Reason_REASON_HEALTH_DEGRADATION:
		return "health_degradation"
	case wire.Reason_REASON_ADMIN_REQUEST:
		return "admin_request"
	case wire.Reason_REASON_USER_REQUESTED:
		return "user_requested"
	case wire.Reason_REASON_EMERGENCY:
		return "emergency"
	}
	return "unspecified"
}
