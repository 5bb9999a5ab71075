package state

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// ownerHistory holds the last wire.HistoryMax changes of a session's owner, oldest first. It counts no bytes of its own
// against the budgets, because the fixed size that each session is charged at its Open covers it.
type ownerHistory struct{ changes []*wire.OwnerChange }

var ownerHistories = table.Declare(&table.Table[ownerHistory]{
	ID: 26, Name: "owner history", InSpace: true, Key: singleton[ownerHistory], Code: (*ownerHistory).code,
})

// code encodes or decodes the history compactly, because every deploy adds a change to every session. Numbers are
// stored as differences from the previous change, and a repeated string as a reference to its first use.
func (h *ownerHistory) code(c *table.Coder) {
	codec := historyCodec{texts: make([]string, 1, 16), before: &wire.OwnerChange{}}
	table.List(c, &h.changes, codec.codeChange)
}

type historyCodec struct {
	texts  []string // the strings seen so far, to which later ones refer by index; texts[0] is ""
	before *wire.OwnerChange
}

func (h *historyCodec) codeChange(p **wire.OwnerChange, c *table.Coder) {
	if _, decoding := c.Decoding(); decoding {
		*p = &wire.OwnerChange{Owner: &wire.Owner{}}
	}
	v := *p
	for _, s := range [...]*string{&v.Owner.Worker, &v.From, &v.Reason, &v.By} {
		h.codeText(c, s)
	}
	wall, moved := uint64(v.WallUs), v.Migration != 0
	c.Uint(&v.Owner.Incarnation)
	codeDifference(c, &v.Epoch, h.before.Epoch)
	codeDifference(c, &v.Index, h.before.Index)
	codeDifference(c, &wall, uint64(h.before.WallUs))
	c.Bool(&moved)
	if moved {
		codeDifference(c, &v.Migration, CommandPosition(v.Index, 0))
		c.Uint(&v.PauseUs)
	}
	c.Bool(&v.ProcessEnded)
	v.WallUs, h.before = int64(wall), v
}

func (h *historyCodec) codeText(c *table.Coder, p *string) {
	i := len(h.texts)
	if _, decoding := c.Decoding(); !decoding && slices.Contains(h.texts, *p) {
		i = slices.Index(h.texts, *p)
	}
	table.Number(c, &i)
	switch {
	case i < len(h.texts):
		*p = h.texts[i]
	case i == len(h.texts):
		c.String(p)
		h.texts = append(h.texts, *p)
	default:
		c.Fail()
	}
}

func codeDifference(c *table.Coder, p *uint64, base uint64) {
	d := int64(*p - base)
	c.Int(&d)
	*p = base + uint64(d)
}

func historyOf(r table.Readable, s *Session) []*wire.OwnerChange {
	if h := ownerHistories.In(&s.Rows).Get(r, nil); h != nil {
		return h.changes
	}
	return nil
}

// History returns the last changes of a session's owner, oldest first, or nil if there is no such session.
func (r *Reader) History(id string) []*wire.OwnerChange {
	if s := r.Header(id); s != nil {
		return historyOf(r, s)
	}
	return nil
}

// AssignOwner gives a session a new epoch and the given owner, and appends the change to the session's history. The
// caller sets the reason in c, and AssignOwner fills in the owners, the epoch, the log index and the time. The caller
// must update the session's attachments and TTL.
func (tx *Tx) AssignOwner(s *Session, to Owner, c *wire.OwnerChange) {
	c.From, c.Owner, c.Epoch, c.Index, c.WallUs = s.Owner.Worker, to.Proto(), tx.AllocateEpoch(), tx.Index(), tx.wallUS
	s.Owner, s.Epoch = to, c.Epoch
	s.roused = false
	changes := append(historyOf(tx, s), c)
	ownerHistories.In(&s.Rows).Put(tx, &ownerHistory{changes[max(0, len(changes)-wire.HistoryMax):]})
	tx.Emit(Event{Kind: EventSession, Session: s.ID, Worker: to.Worker})
}

// RecordPause writes into a session's owner history how long the migration m has paused the session. It leaves
// Session.Change as it is, because nothing that the owner does depends on this value.
func (tx *Tx) RecordPause(m *wire.Migration) {
	changes := tx.History(m.GetSession())
	if i := slices.IndexFunc(changes, func(c *wire.OwnerChange) bool { return c.Migration == m.GetId() }); i >= 0 && m.GetPauseUs() != 0 {
		changes[i].PauseUs = m.GetPauseUs()
		ownerHistories.In(&tx.Edit(m.GetSession()).Rows).Put(tx, &ownerHistory{changes})
	}
}

// lastOwnerChange returns the change that gave a session its owner, or nil.
func (r *Reader) lastOwnerChange(id string) *wire.OwnerChange {
	if changes := r.History(id); len(changes) > 0 {
		return changes[len(changes)-1]
	}
	return nil
}

// IsWokenAfter reports whether a session's owner history shows that the given epoch ended because the session went to
// sleep: the next epoch began without a former owner.
func IsWokenAfter(history []*wire.OwnerChange, epoch uint64) bool {
	i := slices.IndexFunc(history, func(c *wire.OwnerChange) bool { return c.GetEpoch() == epoch })
	return i >= 0 && i+1 < len(history) && history[i+1].GetFrom() == ""
}

// OwnedThroughMigration reports whether a session's current owner got it through a migration.
func (r *Reader) OwnedThroughMigration(id string) bool {
	return r.lastOwnerChange(id).GetMigration() != 0
}

// OwnerMigration returns the id of the move that gave a session its current owner, or 0.
func (r *Reader) OwnerMigration(id string) uint64 { return r.lastOwnerChange(id).GetMigration() }

// RequestedMoveTime returns when a session moved to its current owner, in Unix microseconds of the leader's wall clock.
// ok is true only if an operator or the application has requested that move, and false for a drain, a rebalance or a
// handoff between cells. Once the migration's row has been pruned, only the move's reason is known, so a requested move
// that gave maintenance or load balancing as its reason also yields false.
func (r *Reader) RequestedMoveTime(id string) (wallUS int64, ok bool) {
	last := r.lastOwnerChange(id)
	if m := r.Migration(last.GetMigration()); m != nil {
		return last.GetWallUs(), m.GetJob() == 0
	}
	reason := last.GetReason()
	byJob := reason == ReasonLabel(wire.Reason_REASON_PLANNED_MAINTENANCE) || reason == ReasonLabel(wire.Reason_REASON_LOAD_BALANCING)
	return last.GetWallUs(), last.GetMigration() != 0 && !byJob && reason != ReasonOtherCell
}

// These are the reasons for a change of owner that a session's history records, in addition to the names that
// ReasonLabel returns.
const (
	ReasonOpened    = "opened"
	ReasonRestored  = "restored"
	ReasonWoken     = "woken"
	ReasonOtherCell = "moved from another cell"
)

// ReasonLabel returns the name of a reason in a session's history. The names are part
// of the replicated state, so they are not derived from the enum's names.
func ReasonLabel(r wire.Reason) string {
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
