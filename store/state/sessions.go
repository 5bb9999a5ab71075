package state

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Sessions holds the headers of the sessions, by slot and id. Commands reach them through Tx.Edit.
var Sessions = table.Declare(&table.Table[Session]{
	ID:   10,
	Name: "sessions",
	Key:  func(k table.Key, s *Session) table.Key { return SessionKey(k, s.ID) },
	Code: func(s *Session, c *table.Coder) {
		if key, ok := c.Decoding(); ok {
			s.ID, _ = CutSessionKey(key)
		}
		s.code(c)
	},
	Valid:  (*Session).isValid,
	Charge: (*Session).Bytes,
	Spaces: (*Session).Spaces,
	Hot:    (*Session).hasCallers,
	Indexes: []*table.Index[Session]{
		sessionsByOwner,
		sessionsInUse,
		sessionsByDue,
		sessionsByExpiry,
		idleSessions,
		sessionsWithFailures,
		sessionsByOldestPush,
		sessionsByIdentity,
	},
	Sums: []*table.Sum[Session]{
		sessionsOfOwner,
		sessionsInSlot,
		usageOfIdentity,
		usageOfAddress,
		usageOfToken,
		historyOfSessions,
		coldInSessions,
	},
})

// SessionKey appends the slot and the id of a session. The keys of tables that travel begin with it.
func SessionKey(k table.Key, id string) table.Key { return k.Uint(uint64(wire.SlotOf(id))).Text(id) }

// CutSessionKey splits the fields that SessionKey appended from the start of a key.
func CutSessionKey(k table.Key) (id string, rest table.Key) {
	_, k = k.CutUint()
	return k.CutText()
}

// Session is the header of a session: the part that each of its commands needs. Its size is bounded by the number of
// its clients and collections.
type Session struct {
	ID             string
	SecretHash     []byte
	SecretVersion  uint64 // how often the secret was replaced
	Nonce          []byte // of its Open
	OpenDeadlineUS uint64
	Identity       string // of the client that opened the session
	Address        []byte // of the same client
	Token          string // the name of the API token with which a back end opened the session
	TTLUS          uint64
	Shared         bool
	Disposable     bool        // the quota of its identity may end it
	FirstEpoch     uint64      // in which the session was opened
	Recovery       uint32      // see wire.Life
	Opened         SlotVersion // of its slot at its Open
	StateVersion   uint32      // at most the owner's (S13)

	Owner     Owner // zero while the session sleeps
	Epoch     uint64
	Migration uint64 // the id of the migration in phase BEGUN, or 0 (H3)
	Change    uint64 // the position of the last command that changed what the owner knows of the session
	ExpiresUS uint64 // log time at which the TTL ends. Invariant: it is 0 exactly while IsInUse (S8)
	roused    bool   // the session sleeps, and has a message (D6)
	Closing   bool   // a handler has closed the session

	// Expulsions is nil until a handler has expelled a user. It is replaced, never modified.
	Expulsions *wire.Expulsions

	Attachments []Attachment // sorted by number. Invariant: each attached client has a window
	AttachHigh  uint64       // the highest number of this epoch
	Windows     []Window     // sorted by client

	// Suspects and SuspectsNumber are those of the last NoteRun.
	Suspects       []byte
	SuspectsNumber uint64

	// Rows holds the session's rows of all tables with InSpace, except its pushes. The rows count towards the byte
	// budget and the session's quotas, move with the session, and are removed with it.
	Rows   table.Space
	Pushes PushLog
	// collections is sorted by name.
	collections []collection

	// These describe rows in Rows.
	stateBytes            int // of keys and timers
	timers, members, kept int
	attempts              int // timers of tasks that are running
	firstTimerUS          uint64
}

// Attachment records that a client instance is attached. The owner numbers the attachments of its epoch in rising order (S7).
type Attachment struct {
	Number uint64
	Client string
}

// code passes all fields but the id. After a release, fields may only be appended.
func (s *Session) code(c *table.Coder) {
	c.Bytes(&s.SecretHash)
	c.Bytes(&s.Nonce)
	c.Bytes(&s.Address)
	c.Bytes(&s.Suspects)
	c.String(&s.Identity)
	c.String(&s.Token)
	c.String(&s.Owner.Worker)
	for _, p := range [...]*uint64{
		&s.Owner.Incarnation, &s.Epoch, &s.FirstEpoch, &s.SecretVersion, &s.OpenDeadlineUS, &s.TTLUS, &s.Opened.Generation,
		&s.Opened.Record, &s.Migration, &s.Change, &s.ExpiresUS, &s.AttachHigh, &s.SuspectsNumber, &s.firstTimerUS,
	} {
		c.Uint(p)
	}
	for _, p := range [...]*int{&s.stateBytes, &s.timers, &s.members, &s.kept, &s.attempts} {
		table.Number(c, p)
	}
	table.Number(c, &s.Recovery)
	table.Number(c, &s.StateVersion)
	c.Bool(&s.Shared)
	c.Bool(&s.Disposable)
	c.Bool(&s.Closing)
	c.Bool(&s.roused)
	table.List(c, &s.Windows, (*Window).code)
	table.List(c, &s.Attachments, func(a *Attachment, c *table.Coder) {
		c.Uint(&a.Number)
		c.String(&a.Client)
	})
	s.Rows.Code(c, s.ID)
	s.Pushes.code(c)
	table.List(c, &s.collections, func(l *collection, c *table.Coder) { l.code(c, s.ID) })
	codeExpulsions(c, &s.Expulsions)
}

// isValid checks the invariants on which the rules rely.
func (s *Session) isValid() bool {
	exclusive := int64(0)
	for i, a := range s.Attachments {
		w := s.Window(a.Client)
		if w == nil || a.Number > s.AttachHigh || i > 0 && a.Number <= s.Attachments[i-1].Number {
			return false
		}
		exclusive += one(s.IsExclusive(w))
	}
	return exclusive <= 1 && CheckSessionID(s.ID) == wire.Code_OK && s.IsInUse() == (s.ExpiresUS == 0) && s.Pushes.isValid() &&
		s.hasValidCollections() &&
		hasValidExpulsions(s) &&
		slices.IsSortedFunc(s.Windows, func(a, b Window) int { return strings.Compare(a.Client, b.Client) })
}

// CheckSessionID is the part of wire.CheckSessionID that is the same in all builds. Which runes are printable depends on
// the Go release's Unicode tables, so that check happens before a command is proposed.
func CheckSessionID(id string) wire.Code {
	if id == "" || len(id) > wire.SessionIDBytesMax || !utf8.ValidString(id) {
		return wire.Code_BAD_SESSION_ID
	}
	for i := range len(id) {
		if id[i] < 0x20 || id[i] == 0x7f {
			return wire.Code_BAD_SESSION_ID
		}
	}
	return wire.Code_OK
}

// Spaces returns the session's spaces: Rows, that of its pushes, and then those of its collections by name.
func (s *Session) Spaces() []*table.Space {
	spaces := []*table.Space{&s.Rows, &s.Pushes.rows}
	for i := range s.collections {
		spaces = append(spaces, &s.collections[i].items)
	}
	return spaces
}

// Bytes returns the session's charge against the disk budget and the quotas.
func (s *Session) Bytes() int {
	n := wire.SessionBytesFixed + len(s.ID) + len(s.Identity) + len(s.Address) + s.Rows.Bytes() + s.Pushes.Charge(s.Pushes.Outbox)
	for i := range s.Windows {
		n += s.Windows[i].Charge()
	}
	for i := range s.collections {
		n += CollectionCharge(s.collections[i].name)
	}
	return n + s.ItemBytes()
}

// StateBytes returns the bytes of keys and timers, which wire.StateBytesMax bounds.
func (s *Session) StateBytes() int { return s.stateBytes }

// Life returns the session's life.
func (s *Session) Life() wire.Life { return wire.Life{FirstEpoch: s.FirstEpoch, Recovery: s.Recovery} }

// HasAttachedClient reports whether any client is attached.
func (s *Session) HasAttachedClient() bool { return len(s.Attachments) > 0 }

// hasCallers reports whether the session has an attached client, or is awake and has had a call from a node.
func (s *Session) hasCallers() bool {
	return s.HasAttachedClient() || !s.IsAsleep() && slices.ContainsFunc(s.Windows, func(w Window) bool { return w.IsOfNode() })
}

// IsAttached reports whether a client instance is attached.
func (s *Session) IsAttached(client string) bool {
	return slices.ContainsFunc(s.Attachments, func(a Attachment) bool { return a.Client == client })
}

// IsInUse reports whether the session has a client, or work for its owner. Its TTL does not run then.
func (s *Session) IsInUse() bool { return s.HasAttachedClient() || s.DueUS() != 0 }

// Expires reports whether the session's TTL runs, and has an end.
func (s *Session) Expires() bool { return s.ExpiresUS != 0 && s.TTLUS != wire.TTLNeverUS }

// ResetTTL starts the TTL at log time fromUS, or stops it if the session is in use (S8).
func (s *Session) ResetTTL(fromUS uint64) {
	s.ExpiresUS = 0
	if !s.IsInUse() {
		s.ExpiresUS = SaturatingAdd(fromUS, s.TTLUS)
	}
}

// DueAlwaysUS is the due time of a session that has members or is closing. Every owner activates such a session.
const DueAlwaysUS = 1

// DueUS returns the log time from which the session's owner has work without a client, or 0 if it has none.
func (s *Session) DueUS() uint64 {
	if s.Closing || s.members > 0 {
		return DueAlwaysUS
	}
	return s.firstTimerUS
}

// Header returns the header of a session, or nil. To change it, use Tx.Edit.
func (r *Reader) Header(id string) *Session {
	if s := r.editing[id]; s != nil {
		return s
	}
	return Sessions.Get(r, SessionKey(table.NewKey(), id))
}

// peekHeader is Header for a caller that only copies some fields. The lists of the header may change in place later.
func (r *Reader) peekHeader(id string) *Session {
	if s := r.editing[id]; s != nil {
		return s
	}
	return Sessions.Peek(r, SessionKey(table.NewKey(), id))
}

// HasSession reports whether a session exists in this cell.
func (r *Reader) HasSession(id string) bool { return Sessions.Has(r, SessionKey(table.NewKey(), id)) }

// AddSession adds a session. Until the command ends, s is the header that Edit returns.
func (tx *Tx) AddSession(s *Session) {
	Sessions.Put(tx, s)
	tx.track(s)
}

// takeSession removes a header, and suspends its spaces. The caller drops them, or gives them to another row.
func (tx *Tx) takeSession(s *Session) {
	delete(tx.editing, s.ID)
	Sessions.Delete(tx, s)
	s.Rows.Suspend(tx)
}

// RemoveSession removes a session with the rows in its spaces. If it has ended, listeners can still read its last pushes.
func (tx *Tx) RemoveSession(s *Session, ended bool) {
	tx.takeSession(s)
	tx.dropItemCopy(tx.Cells().ItemCopy(s.ID))
	if ended {
		tx.keepLastPushes(s)
	}
	tx.dropSpaces(s)
}

func (tx *Tx) dropSpaces(s *Session) {
	for _, space := range s.Spaces() {
		space.Drop(tx)
	}
}

// ExpiryOf returns the log time at which a session's TTL ends, or 0 if it does not run. A TTL that began after an
// outage but before its jump begins again at the jump's end. That covers the sessions that had clients during the
// outage. Headers are not changed by the jump, as there may be millions (S6).
func (r *Reader) ExpiryOf(s *Session) uint64 {
	if s.ExpiresUS < s.TTLUS { // the TTL does not run, or it began in another cell before this log did
		return s.ExpiresUS
	}
	start := s.ExpiresUS - s.TTLUS
	for _, j := range r.WallClock().GetJumps() {
		if j.GetSinceUs() < start && start < j.GetToUs() {
			start = j.GetToUs() + max(start, j.GetFromUs()) - j.GetFromUs() // keeps the clients' time to reconnect
		}
	}
	return max(s.ExpiresUS, SaturatingAdd(start, s.TTLUS))
}

// ExpiredInOutage reports whether a session's TTL had passed by the end of the last jump. No command of its owner is
// accepted then, so that it cannot come back before its Expire.
func (r *Reader) ExpiredInOutage(s *Session) bool {
	end := r.LastJumpEndUS()
	return s.ExpiresUS != 0 && s.ExpiresUS <= end && r.ExpiryOf(s) <= end
}

// rebase converts the times and positions of a session from the log of another cell, and resumes its spaces.
func (tx *Tx) rebase(s *Session, shift table.Shift) {
	s.Change, s.Migration, s.ExpiresUS = shift.Position, 0, shift.Apply(table.LogTime, s.ExpiresUS)
	// A timer's size depends on its times, and no other row in the space changes its charge.
	before := s.Rows.Bytes()
	s.Rows.Resume(tx, shift)
	s.stateBytes += s.Rows.Bytes() - before
	tx.findFirstTimer(s)
	s.Pushes.rebase(shift)
	// Only the order of attachments matters, and all positions of this log are above their number.
	var attached []*Window
	for i := range s.Windows {
		if s.Windows[i].Attached != 0 {
			attached = append(attached, &s.Windows[i])
		}
	}
	slices.SortStableFunc(attached, func(a, b *Window) int { return cmp.Compare(a.Attached, b.Attached) })
	var rank, last uint64
	for _, w := range attached {
		if w.Attached != last {
			rank++
		}
		last, w.Attached = w.Attached, rank
	}
}
