package store

import "github.com/baton-cluster/baton/internal/wire"

// Summary is a session without its state, windows and history. It is cheap to build.
type Summary struct {
	ID    string
	Owner *wire.Owner
	Epoch uint64
	// Attached is the number of attachments.
	Attached int
	// ExpiresUS is the log time at which the TTL ends, 0 while it does not run.
	ExpiresUS uint64
	TTLUS     uint64
	// DueUS is the log time at which the first timer is due, DueAlwaysUS, or 0 if the session has no work without a client.
	DueUS uint64
	// KeptFailures is the number of failures that wait for an operator.
	KeptFailures int
	// Bytes is the session's charge against the byte budget.
	Bytes uint64
	// Change is the position of the last command that changed the row.
	Change uint64
	// Migration is the id of the active migration, or 0.
	Migration uint64
	// Identity is the identity of the client that opened the session.
	Identity string
	// Shared is true if several clients may attach at once.
	Shared bool
	// StateVersion is the lowest state version of a worker that may own the session.
	StateVersion uint32
	// Valid is true if the owner's incarnation is current and not fenced.
	Valid bool
}

// Counts are the sizes of the tables.
type Counts struct {
	Sessions int
	// Attached counts sessions with at least one attachment.
	Attached int
	// Migrating counts active migrations: begun, neither pivoted nor ended.
	Migrating int
	// Ownerless counts sessions whose owner is not valid.
	Ownerless int
	// Jobs counts running and paused jobs.
	Jobs int
	// Owned counts sessions by worker id, over all incarnations. OwnedAttached counts
	// only attached sessions.
	Owned         map[string]int
	OwnedAttached map[string]int
}

// Index is the log index of the last applied entry.
func (s *Store) Index() uint64 { return s.index }

// FeatureLevel is the level of commands that the cluster uses; see wire.FeatureLevel.
func (s *Store) FeatureLevel() uint32 { return s.featureLevel }

// TimeUS is the log time in microseconds.
func (s *Store) TimeUS() uint64 { return s.timeUS }

// Cluster returns the cluster's own row. ClusterId is empty until InitCluster.
func (s *Store) Cluster() *wire.ClusterRow {
	keyQuotas, _ := s.KeyQuotas()
	return &wire.ClusterRow{
		ClusterId: s.clusterID, ByteBudget: s.byteBudget, BytesUsed: s.used, FeatureLevel: s.featureLevel,
		TimeUs: s.timeUS, Epochs: s.epochs, Position: s.position,
		Keys: s.Keyring(), VoterConfig: s.voterConfig, Voters: voterRows(s.voters), LeaseUs: s.leaseUS,
		AssignAfterUs: s.assignAfterUS, JoinTokens: s.JoinTokens(), Acts: s.AuditRecords(""),
		IdentityQuota: s.quotas[0].proto(), AddressQuota: s.quotas[1].proto(), KeyQuotas: keyQuotas,
		WallClock: s.wallClock, ApiTokens: s.apiTokens.list,
	}
}

func (s *Store) summary(r *row) Summary {
	return Summary{
		ID: r.id, Owner: r.owner.proto(), Epoch: r.epoch, Attached: len(r.attachments),
		ExpiresUS: s.expiryOf(r), TTLUS: r.ttlUS, DueUS: r.dueUS(), KeptFailures: r.keptFailures(), Bytes: r.bytes, Change: r.change,
		Migration: r.migration, Identity: r.identity, Shared: r.shared, StateVersion: r.stateVersion, Valid: s.isValidOwner(r.owner),
	}
}

// Session returns the summary of a session.
func (s *Store) Session(id string) (Summary, bool) {
	r := s.row(id)
	if r == nil {
		return Summary{}, false
	}
	return s.summary(r), true
}

// Row returns a session's whole row, or nil if there is none. Its cost grows with the size of
// the session.
func (s *Store) Row(id string) *wire.SessionRow {
	r := s.row(id)
	if r == nil {
		return nil
	}
	return r.proto()
}

// LookupOpen reports whether the Open with this nonce has taken effect, as far as closed
// sessions are remembered. secretHash is nil if the session has ended.
func (s *Store) LookupOpen(session string, nonce []byte) (secretHash []byte, opened bool) {
	if r := s.row(session); r != nil && string(r.nonce) == string(nonce) {
		return r.secretHash, true
	}
	_, opened = s.closed.Get(&closed{session: session, nonce: string(nonce)})
	return nil, opened
}

// Location returns the owner of a session, or why the session does not exist. It never
// returns nil.
func (s *Store) Location(id string) *wire.Location {
	r := s.row(id)
	if r == nil {
		cell, _ := s.Cells().CellOf(id)
		return &wire.Location{Gone: s.missingSessionCode(id), Cell: cell}
	}
	l := &wire.Location{
		Found: true, SecretHash: r.secretHash, Owner: r.owner.proto(), Epoch: r.epoch, Valid: s.isValidOwner(r.owner),
		FirstEpoch: r.firstEpoch, Recovery: r.recovery, SecretVersion: r.secretVersion, Cell: s.cells.id(),
	}
	if w := s.worker(r.owner.worker); w != nil {
		l.Endpoint = w.endpoint()
	}
	return l
}

// OwnedThroughMigration reports whether a session's current owner got it through a migration.
func (s *Store) OwnedThroughMigration(id string) bool {
	r := s.row(id)
	return r != nil && len(r.history) > 0 && r.history[len(r.history)-1].migration != 0
}

// RequestedMoveTime returns the leader's wall clock, in Unix microseconds, at which a session came to
// its owner, if an operator or the application requested that move. Moves of jobs and handoffs do not count. Once
// the migration's record is dropped, neither do requested moves with the reason of a job.
func (s *Store) RequestedMoveTime(id string) (wallUS int64, ok bool) {
	r := s.row(id)
	if r == nil || len(r.history) == 0 {
		return 0, false
	}
	last := &r.history[len(r.history)-1]
	if m := s.migration(last.migration); m != nil {
		return last.wallUS, m.job == 0
	}
	byJob := last.reason == reasonLabel(wire.Reason_REASON_PLANNED_MAINTENANCE) || last.reason == reasonLabel(wire.Reason_REASON_LOAD_BALANCING)
	return last.wallUS, last.migration != 0 && !byJob && last.reason != reasonOtherCell
}

// Worker returns a worker's row, nil if there is none.
func (s *Store) Worker(id string) *wire.WorkerRow {
	if w := s.worker(id); w != nil {
		return w.proto()
	}
	return nil
}

// Workers returns all workers by id.
func (s *Store) Workers() []*wire.WorkerRow {
	rows := make([]*wire.WorkerRow, 0, s.workers.Len())
	s.workers.Scan(func(w *worker) bool {
		rows = append(rows, w.proto())
		return true
	})
	return rows
}

// IsValidOwner reports whether o's incarnation is current and not fenced (S2).
func (s *Store) IsValidOwner(o *wire.Owner) bool { return s.isValidOwner(ownerOf(o)) }

// Counts returns the sizes of the tables, in O(workers).
func (s *Store) Counts() Counts {
	c := Counts{
		Sessions: s.sessions.Len(), Attached: s.attached, Migrating: s.begun.Len(),
		Jobs:  s.openJobs.Len(),
		Owned: map[string]int{}, OwnedAttached: map[string]int{},
	}
	for o, g := range s.byOwner { // sums: order does not matter
		c.Owned[o.worker] += g.ids.Len()
		c.OwnedAttached[o.worker] += g.attached
		if !s.isValidOwner(o) {
			c.Ownerless += g.ids.Len()
		}
	}
	return c
}

// Migration returns a migration, nil if it is unknown or long ended.
func (s *Store) Migration(id uint64) *wire.Migration {
	if m := s.migration(id); m != nil {
		return m.proto()
	}
	return nil
}

// MigrationPhase returns the phase of a migration, or PHASE_UNSPECIFIED if it is unknown or
// ended long ago.
func (s *Store) MigrationPhase(id uint64) wire.Phase {
	if m := s.migration(id); m != nil {
		return m.phase
	}
	return wire.Phase_PHASE_UNSPECIFIED
}

// ActiveMigrations returns the begun and pivoted migrations, sorted by id.
func (s *Store) ActiveMigrations() []*wire.Migration {
	return s.ActiveMigrationsExcept(func([]byte) bool { return false }, s.open.Len())
}

// ActiveMigrationsExcept returns up to limit begun and pivoted migrations, skipping each
// migration for whose nonce known returns true.
func (s *Store) ActiveMigrationsExcept(known func(nonce []byte) bool, limit int) (list []*wire.Migration) {
	s.open.Scan(func(id uint64) bool {
		if m := s.migration(id); len(list) < limit && !known(m.nonce) {
			list = append(list, m.proto())
		}
		return len(list) < limit
	})
	return list
}

// Migrations returns up to limit migrations, newest first, including ended migrations.
func (s *Store) Migrations(limit int) []*wire.Migration {
	var list []*wire.Migration
	s.migrations.Reverse(func(m *migration) bool {
		if len(list) >= limit {
			return false
		}
		list = append(list, m.proto())
		return true
	})
	return list
}

// ExpiredSessions returns up to limit sessions that are detached and past their TTL at
// log time, the longest expired first. They include the sessions whose TTL a jump has restarted,
// until an Expire has recorded that.
func (s *Store) ExpiredSessions(limit int) []Summary {
	if s.awaitsRecoveredClients() {
		return s.SessionsExpiredInOutage(limit)
	}
	return s.sessionsExpiredBy(s.timeUS, limit)
}

// SessionsExpiredInOutage is ExpiredSessions at the end of the last jump of log time.
func (s *Store) SessionsExpiredInOutage(limit int) []Summary {
	return s.sessionsExpiredBy(s.LastJumpEndUS(), limit)
}

func (s *Store) sessionsExpiredBy(us uint64, limit int) []Summary {
	var list []Summary
	s.expiry.Scan(func(d deadline) bool {
		if d.us > us || len(list) >= limit {
			return false
		}
		list = append(list, s.summary(s.row(d.id)))
		return true
	})
	return list
}

// NextDeadline returns the earliest log time at which a timer ends: the TTL of a
// session or key, an alarm, the deadline of a migration or job, or the expiry of a
// closed record, a token or a revocation. ok is false if there is none.
func (s *Store) NextDeadline() (us uint64, ok bool) {
	if d, found := s.expiry.Min(); found {
		us, ok = d.us, true
	}
	for _, g := range s.byOwner { // a minimum: order does not matter
		// An alarm that is already due waits for its owner, not for log time.
		g.alarms.Ascend(deadline{us: s.timeUS + 1}, func(d deadline) bool {
			if !ok || d.us < us {
				us, ok = d.us, true
			}
			return false
		})
	}
	if at, found := s.space.NextDeadline(); found && (!ok || at < us) {
		us, ok = at, true
	}
	if n, found := s.begun.Min(); found && (!ok || n.us < us) {
		us, ok = n.us, true
	}
	if c, found := s.closedExpiry.Min(); found {
		if at := saturatingAdd(c.untilUS, s.JumpedUS()); !ok || at < us {
			us, ok = at, true
		}
	}
	if v, found := s.lapsing.Min(); found && (!ok || v.untilUS < us) {
		us, ok = v.untilUS, true
	}
	s.openJobs.Scan(func(id uint64) bool {
		if at := s.job(id).deadlineUS; at != 0 && (!ok || at < us) {
			us, ok = at, true
		}
		return true
	})
	if at := s.apiTokens.nextExpiryUS; at != 0 && (!ok || at < us) {
		us, ok = at, true
	}
	for i := range s.joinTokens {
		if t := &s.joinTokens[i]; t.usable(s.timeUS) && (!ok || t.expiresUS < us) {
			us, ok = t.expiresUS, true
		}
	}
	return us, ok
}

// ByteBudget returns how many bytes sessions and keys hold together, and their shared limit.
func (s *Store) ByteBudget() (used, limit uint64) {
	c := s.Cluster()
	_, keys := s.KeyCount()
	return c.GetBytesUsed() + keys, c.GetByteBudget()
}
