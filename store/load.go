package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/baton-cluster/baton/internal/wire"
)

// errLoad is wrapped by every error about invalid snapshot content.
var errLoad = errors.New("snapshot content")

func errContentf(format string, args ...any) error {
	return fmt.Errorf("%w: %s", errLoad, fmt.Sprintf(format, args...))
}

// errNeedsNewerBuild is the error for content that only a newer build can read.
func errNeedsNewerBuild(format string, args ...any) error {
	return wire.Errorf(wire.Code_WRONG_VERSION, format, args...)
}

// Load rebuilds a store from the records of a Snapshot. next returns io.EOF after the
// last record. Load verifies order, structure, the number of records and the state
// hash, and never returns a partial store. WRONG_VERSION means that a newer build wrote
// the records.
func Load(next func() (*wire.SnapshotRecord, error)) (*Store, error) {
	l := loader{s: New()}
	if err := l.loadAll(next); err != nil {
		return nil, err
	}
	return l.s, nil
}

type loader struct {
	s *Store

	records uint64
	// section, key and id identify the last record. Records must be strictly ascending
	// by them, which also rules out duplicates.
	section int
	key     string
	id      uint64

	expiry []deadline // expiry times of the sessions loaded so far, in the order of their ids

	used uint64
	sum  uint64
	end  *wire.SnapshotEnd
}

const (
	sectionCluster = iota + 1
	sectionWorkers
	sectionSessions
	sectionMigrations
	sectionClosed
	sectionJobs
	sectionRevocations
	sectionMessages
	sectionRecords
	sectionPastPushes
	sectionCells
	sectionKeyWriters
	sectionKeyHistory
	sectionKeys
)

func (l *loader) loadAll(next func() (*wire.SnapshotRecord, error)) error {
	for {
		rec, err := next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if l.end != nil {
			return errContentf("a record after the end record")
		}
		if err := l.loadRecord(rec); err != nil {
			return fmt.Errorf("record %d: %w", l.records, err)
		}
		l.records++
	}
	l.s.loadExpiries(l.expiry)
	return l.verifyComplete()
}

func (l *loader) verifyComplete() error {
	switch {
	case l.end == nil:
		return errContentf("truncated: no end record after %d records", l.records)
	case l.end.GetRecords() != l.records-1:
		return errContentf("%d records, but the end record has %d", l.records-1, l.end.GetRecords())
	case l.section == 0:
		return errContentf("no cluster record")
	case l.used != l.s.used:
		return errContentf("rows are charged %d bytes, but the cluster record has %d", l.used, l.s.used)
	}
	hash := l.sum ^ l.s.space.Hash() ^ l.s.clusterHash(&l.s.h)
	if hash != l.end.GetStateHash() {
		return errContentf("state hash %016x, but the end record has %016x", hash, l.end.GetStateHash())
	}
	return nil
}

// checkOrder returns an error unless the record follows the previous record.
func (l *loader) checkOrder(section int, key string, id uint64) error {
	if section < l.section || (section == l.section && (key < l.key || (key == l.key && id <= l.id))) {
		return errContentf("records out of order or repeated")
	}
	if section != sectionCluster && l.section == 0 {
		return errContentf("the first record is not the cluster's")
	}
	l.section, l.key, l.id = section, key, id
	return nil
}

func (l *loader) loadRecord(rec *wire.SnapshotRecord) error {
	switch k := rec.GetKind().(type) {
	case *wire.SnapshotRecord_Cluster:
		return l.loadCluster(k.Cluster)
	case *wire.SnapshotRecord_Worker:
		return l.loadWorker(k.Worker)
	case *wire.SnapshotRecord_Session:
		return l.loadSession(k.Session)
	case *wire.SnapshotRecord_Migration:
		return l.loadMigration(k.Migration)
	case *wire.SnapshotRecord_Closed:
		return l.loadClosed(k.Closed)
	case *wire.SnapshotRecord_Job:
		return l.loadJob(k.Job)
	case *wire.SnapshotRecord_Revocation:
		return l.loadRevocation(k.Revocation)
	case *wire.SnapshotRecord_Message:
		return l.loadMessage(k.Message)
	case *wire.SnapshotRecord_IdempotencyRecord:
		return l.loadIdempotencyRecord(k.IdempotencyRecord)
	case *wire.SnapshotRecord_PastPush:
		return l.loadPastPush(k.PastPush)
	case *wire.SnapshotRecord_Cell, *wire.SnapshotRecord_RosterRecord, *wire.SnapshotRecord_Exported, *wire.SnapshotRecord_Imported,
		*wire.SnapshotRecord_OutgoingMessage, *wire.SnapshotRecord_Link:
		return l.loadCellRecord(rec)
	case *wire.SnapshotRecord_KeyWriter:
		if err := l.checkOrder(sectionKeyWriters, "", k.KeyWriter.GetId()); err != nil {
			return err
		}
		if !l.s.space.LoadWriter(k.KeyWriter) {
			return errContentf("writer %x: its answers are inconsistent", k.KeyWriter.GetId())
		}
		return nil
	case *wire.SnapshotRecord_KeyHistory:
		if err := l.checkOrder(sectionKeyHistory, "", 1); err != nil {
			return err
		}
		if !l.s.space.LoadHistory(k.KeyHistory) {
			return errContentf("the history of the keyspace is too long")
		}
		return nil
	case *wire.SnapshotRecord_Key:
		if err := l.checkOrder(sectionKeys, "", l.records); err != nil {
			return err
		}
		if !l.s.space.LoadRow(k.Key) {
			return errContentf("key %q: it is repeated, too large or unreadable", k.Key.GetKey())
		}
		return nil
	case *wire.SnapshotRecord_End:
		l.end = k.End
		return nil
	}
	return errNeedsNewerBuild("unknown kind of record")
}

func (l *loader) loadCluster(p *wire.ClusterRow) error {
	if err := l.checkOrder(sectionCluster, "", 1); err != nil {
		return err
	}
	s := l.s
	s.clusterID, s.byteBudget, s.featureLevel = p.GetClusterId(), p.GetByteBudget(), p.GetFeatureLevel()
	s.timeUS, s.epochs, s.position, s.used = p.GetTimeUs(), p.GetEpochs(), p.GetPosition(), p.GetBytesUsed()
	s.index = s.position >> PositionBits
	s.voterConfig, s.leaseUS, s.assignAfterUS = p.GetVoterConfig(), p.GetLeaseUs(), p.GetAssignAfterUs()
	if s.wallClock = p.GetWallClock(); s.JumpedUS() > s.timeUS || len(s.wallClock.GetJumps()) > jumpsKept {
		return errContentf("the jumps of log time are inconsistent")
	}
	s.quotas = [2]quota{quotaOf(p.GetIdentityQuota()), quotaOf(p.GetAddressQuota())}
	for _, q := range p.GetKeyQuotas() {
		if !s.space.SetQuota(q) {
			return errContentf("too many key quotas")
		}
	}
	for _, v := range p.GetVoters() {
		s.voters = append(s.voters, v.GetId())
	}
	var ok bool
	if s.keys, ok = loadKeyring(p.GetKeys()); !ok {
		return errContentf("the key ring is inconsistent")
	}
	if s.joinTokens, ok = loadJoinTokens(p.GetJoinTokens()); !ok {
		return errContentf("the join tokens are inconsistent")
	}
	if s.apiTokens, ok = loadAPITokens(p.GetApiTokens()); !ok {
		return errContentf("the API tokens are inconsistent")
	}
	acts, ok := loadAuditRecords(p.GetActs())
	if !ok {
		return errContentf("the audit records are inconsistent")
	}
	s.setAuditRecords(acts)
	if s.featureLevel > wire.FeatureLevel {
		return errNeedsNewerBuild("the cluster has feature level %d, this build knows %d", s.featureLevel, wire.FeatureLevel)
	}
	return nil
}

func (l *loader) loadWorker(p *wire.WorkerRow) error {
	if err := l.checkOrder(sectionWorkers, p.GetId(), 1); err != nil {
		return err
	}
	w := workerOf(p)
	w.hash = l.s.h.hashWorker(w)
	l.sum ^= w.hash
	if w.incarnation > l.s.epochs {
		return errContentf("worker %q: incarnation above the epoch counter", w.id)
	}
	l.s.setWorker(w)
	return nil
}

func (l *loader) loadMigration(p *wire.Migration) error {
	if err := l.checkOrder(sectionMigrations, "", p.GetId()); err != nil {
		return err
	}
	m := migrationOf(p)
	m.hash = l.s.h.hashMigration(m)
	l.sum ^= m.hash
	if _, twice := l.s.nonces[string(m.nonce)]; twice {
		return errContentf("migration %d: duplicate nonce", m.id)
	}
	l.s.setMigration(m)
	return nil
}

func (l *loader) loadJob(p *wire.Job) error {
	if err := l.checkOrder(sectionJobs, "", p.GetId()); err != nil {
		return err
	}
	j, ok := l.s.h.loadJob(p)
	if !ok {
		return errContentf("job %d: its plan or its pauses are out of order", j.id)
	}
	j.hash = l.s.h.hashJob(j)
	l.sum ^= j.hash
	if _, twice := l.s.jobNonces[string(j.nonce)]; twice {
		return errContentf("job %d: duplicate nonce", j.id)
	}
	l.s.setJob(j)
	if w := l.s.worker(j.worker); j.isRunningOrPaused() && j.kind == wire.JobKind_JOB_KIND_DRAIN && (w == nil || w.job != j.id) {
		return errContentf("job %d: its worker's row does not refer to it", j.id)
	}
	l.s.events = nil // loading emits no events
	return nil
}

func (l *loader) loadClosed(p *wire.Closed) error {
	// The NUL, which no id contains, keeps (session, nonce) in the table's order.
	if err := l.checkOrder(sectionClosed, p.GetSession()+"\x00"+string(p.GetNonce()), 1); err != nil {
		return err
	}
	c := closedOf(p)
	l.sum ^= l.s.h.hashClosed(c)
	l.used += c.chargedBytes()
	used := l.s.used // already loaded from the cluster record; do not count it twice
	l.s.addClosed(c)
	l.s.used = used
	return nil
}

func (l *loader) loadRevocation(p *wire.Revocation) error {
	if err := l.checkOrder(sectionRevocations, p.GetSession()+"\x00"+p.GetIdentity(), 1); err != nil {
		return err
	}
	v := revocationOf(p)
	l.s.addRevocation(v)
	l.sum ^= v.hash
	return nil
}

func (l *loader) loadSession(p *wire.SessionRow) error {
	if err := l.checkOrder(sectionSessions, p.GetId(), 1); err != nil {
		return err
	}
	r, err := loadRow(&l.s.h, p)
	if err != nil {
		return fmt.Errorf("session %q: %w", p.GetId(), err)
	}
	if r.epoch > l.s.epochs {
		return errContentf("session %q: epoch above the epoch counter", r.id)
	}
	l.sum ^= l.s.h.hashRow(r)
	l.used += r.bytes
	used := l.s.used
	id := l.s.addRowWithoutExpiry(r)
	l.s.used = used
	if r.expiresUS != 0 {
		l.expiry = append(l.expiry, deadline{r.expiresUS, id})
	}
	return nil
}

// loadRow rebuilds a row through the same methods that commands use, so that
// sizes and hashes are recomputed, and checks the invariants that the code
// relies on.
func loadRow(h *hasher, p *wire.SessionRow) (*row, error) {
	if code := checkSessionID(p.GetId()); code != wire.Code_OK {
		return nil, errContentf("bad id")
	}
	r := newRow(p.GetId())
	r.identity, r.address = p.GetIdentity(), p.GetAddress()
	r.chargeBytes(len(r.id) + len(r.identity) + len(r.address))
	r.secretHash, r.ttlUS, r.shared = p.GetSecretHash(), p.GetTtlUs(), p.GetShared()
	r.nonce, r.openDeadlineUS = p.GetOpenNonce(), p.GetOpenDeadlineUs()
	r.owner, r.epoch = ownerOf(p.GetOwner()), p.GetEpoch()
	r.attachHigh, r.expiresUS = p.GetAttachHigh(), p.GetExpiresUs()
	r.change, r.migration = p.GetChange(), p.GetMigration()
	r.suspects, r.suspectsNumber = p.GetSuspects(), p.GetSuspectsNumber()
	r.firstEpoch, r.secretVersion = p.GetFirstEpoch(), p.GetSecretVersion()
	r.stateVersion, r.recovery = p.GetStateVersion(), p.GetRecovery()
	r.opened = slotVersion{p.GetSlotGeneration(), p.GetSlotRecord()}
	for i, c := range p.GetState() {
		if c.GetDelete() || (i > 0 && c.GetKey() <= p.GetState()[i-1].GetKey()) {
			return nil, errContentf("state out of order")
		}
		r.state = append(r.state, r.newEntry(h, c))
	}
	for i, w := range p.GetClients() {
		if i > 0 && string(w.GetClient()) <= string(p.GetClients()[i-1].GetClient()) {
			return nil, errContentf("client windows out of order")
		}
		if err := r.loadWindow(h, w); err != nil {
			return nil, err
		}
	}
	for _, a := range p.GetAttachments() {
		client := string(a.GetClient())
		n := len(r.attachments)
		if r.window(client) == nil || r.isAttached(client) || a.GetNumber() > r.attachHigh ||
			(n > 0 && (!r.shared || a.GetNumber() <= r.attachments[n-1].number)) {
			return nil, errContentf("attachments are inconsistent")
		}
		r.attachments = append(r.attachments, attachment{a.GetNumber(), client})
	}
	r.closing = p.GetClosing()
	if err := cmp.Or(r.loadTimers(p.GetTimers()), r.loadMembers(p.GetMembers())); err != nil {
		return nil, err
	}
	if r.isInUse() == (r.expiresUS != 0) {
		return nil, errContentf("attachments, timers, members and expiry disagree")
	}
	for i, q := range p.GetOutbox() {
		if q.GetSeq() >= p.GetPushNext() || (i > 0 && q.GetSeq() <= p.GetOutbox()[i-1].GetSeq()) {
			return nil, errContentf("outbox out of order")
		}
		r.appendPush(h, q.GetSeq(), q.GetPayload())
	}
	r.pushNext = p.GetPushNext()
	if r.pushNext == 0 || len(p.GetHistory()) > wire.HistoryMax {
		return nil, errContentf("push counter or history is inconsistent")
	}
	for _, c := range p.GetHistory() {
		r.addHistory(h, ownerChangeOf(c))
	}
	if r.bytes != p.GetBytes() {
		return nil, errContentf("computed %d bytes, but the row has %d", r.bytes, p.GetBytes())
	}
	return r, nil
}

func (r *row) loadWindow(h *hasher, p *wire.ClientWindow) error {
	w := window{
		client: string(p.GetClient()), last: p.GetLast(), ack: p.GetAck(), pushAck: p.GetPushAck(), attached: p.GetAttached(), identity: p.GetIdentity(),
	}
	added := r.addWindow(h, w)
	var before uint64
	for _, c := range p.GetReplies() {
		q := c.GetReply()
		if q.GetSeq() <= before || q.GetSeq() > w.last || q.GetSeq() < w.ack || q.GetReplayed() {
			return errContentf("cached replies out of order")
		}
		before = q.GetSeq()
		r.addReply(h, added, cachedReply{
			seq: q.GetSeq(), code: q.GetCode(), message: q.GetMessage(), payload: q.GetPayload(), digest: c.GetDigest(),
		})
	}
	return nil
}
