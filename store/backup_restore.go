package store

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/table"
)

func init() {
	declare((*wire.Command).GetBeginRestore, applyBeginRestore,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: waitsForRecovery, followers: followersLag})
	declare((*wire.Command).GetStageRestore, applyStageRestore,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: waitsForRecovery, followers: followersLag})
	declare((*wire.Command).GetEndRestore, applyEndRestore,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: waitsForRecovery, followers: followersAwait})
}

// One session is restored or imported into a running cluster in three steps. BeginRestore creates an invisible draft,
// each StageRestore adds a page of content to it, and EndRestore makes the draft the session in one command (S15). The
// pages hold keys, timers and items instead of raw rows. They come from an operator's machine, so they must pass the
// checks of a Write.
//
// The log gives each restore a number, which the later commands name. So a delayed BeginRestore can only create an
// empty draft that no command uses, and that expires. A draft does not follow its session's id to another cell: it
// expires, and the operator's command begins again.

// restoreBytesMax caps the size that a BeginRestore announces for its session, so that sums with that size cannot
// overflow.
const restoreBytesMax = 1 << 60

// formerLeaseUS is a time in microseconds that is longer than any lease. If a restored session replaces a session that
// has an owner, its TTL starts this much later, so that it cannot expire while that owner may still answer queries for
// the replaced session.
const formerLeaseUS = 10_000_000

func applyBeginRestore(tx *state.Tx, c *wire.BeginRestore, res *wire.Result) {
	id := c.GetSession()
	if res.Code = cmp.Or(tx.CheckSessionID(id), checkSlotAtRest(tx, id)); res.Code != wire.Code_OK {
		return
	}
	if v := tx.Restore(id, c.GetNonce()); v != nil {
		res.Duplicate, res.Current, res.Epoch = true, v.Number, v.Replaces
		return
	}
	v := &state.Restore{Number: wire.UniquePosition(tx.Cells().ID(), tx.Position()), Draft: state.Session{
		ID:           id,
		Nonce:        c.GetNonce(),
		SecretHash:   c.GetSecretHash(),
		TTLUS:        c.GetTtlUs(),
		Shared:       c.GetShared(),
		Identity:     c.GetIdentity(),
		Address:      c.GetAddress(),
		Token:        c.GetToken(),
		StateVersion: c.GetStateVersion(),
		IsNew:        c.GetIsNew(),
		User:         userAtLevel5(tx, c),
		DeadlineUS:   c.GetDeadlineUs(),
	}}
	if old := headerOfLive(tx, id); old != nil && c.GetOverwrite() {
		v.Replaces = old.FirstEpoch
	}
	size := max(int(min(c.GetBytes(), restoreBytesMax)), v.Draft.Bytes())
	switch code := checkRestoredSession(tx, v); {
	case !validLabel(c.GetNonce()), !validLabel(c.GetSecretHash()), v.Draft.Attributes().Check() != nil,
		wire.CheckLoginUser(v.Draft.User) != nil,
		len(c.GetIdentity()) > wire.IdentityBytesMax, len(c.GetAddress()) > wire.AddressBytesMax, len(c.GetToken()) > wire.AppCodeBytesMax:
		res.Code = wire.Code_BAD_REQUEST
	case code != wire.Code_OK:
		res.Code = code
	case c.GetItemBytes() > tx.ItemBytesMax():
		res.Code = wire.Code_COLLECTIONS_FULL
	case tx.WouldExceedBudget(size):
		res.Code = wire.Code_BUDGET_EXCEEDED
	case c.GetDryRun():
		res.Epoch = v.Replaces
	case tx.Restores() >= wire.RestoresMax:
		res.Code = wire.Code_TOO_MANY
	default:
		tx.PutRestore(v)
		res.Current, res.Epoch = v.Number, v.Replaces
	}
}

// checkSlotAtRest returns OK if this cell is responsible for the session's slot (its hash bucket of session ids). It
// returns RETRY while the slot is being handed off between cells, and OTHER_CELL if another cell has the slot.
func checkSlotAtRest(tx *state.Tx, session string) wire.Code {
	if own, slot := tx.Cells().Own(), wire.SlotOf(session); own.GetOutgoing().Contains(slot) || own.GetIncoming().Contains(slot) {
		return wire.Code_RETRY
	}
	return tx.Cells().CheckHome(session)
}

// checkRestoredSession returns OK if the session that v restores may be created. No session may have the id, other than
// the one that v is meant to replace, and that session's owner must be able to read the restored state. Quotas do not
// refuse an operator, although the session counts for its opener afterwards.
func checkRestoredSession(tx *state.Tx, v *state.Restore) wire.Code {
	switch s, old := &v.Draft, tx.Header(v.Draft.ID); {
	case old != nil && old.FirstEpoch != v.Replaces:
		return wire.Code_SESSION_EXISTS
	case old != nil && tx.IsValid(old.Owner) && !tx.CanRead(old.Owner, s):
		return wire.Code_STATE_TOO_NEW
	}
	return wire.Code_OK
}

// findRestore returns the unfinished restore of a session from a backup that has the given nonce and number, or nil if
// there is none.
func findRestore(tx *state.Tx, session string, nonce []byte, number uint64) *state.Restore {
	if v := tx.Restore(session, nonce); v != nil && v.Number == number {
		return v
	}
	return nil
}

func applyStageRestore(tx *state.Tx, c *wire.StageRestore, res *wire.Result) {
	if res.Code = checkSlotAtRest(tx, c.GetSession()); res.Code != wire.Code_OK {
		return
	}
	switch v := findRestore(tx, c.GetSession(), c.GetNonce(), c.GetRestore()); {
	case v == nil || c.GetNumber() > v.Pages:
		res.Code = wire.Code_CHANGE_MISMATCH
	case c.GetNumber() < v.Pages:
		res.Duplicate = true
	default:
		if res.Code = cmp.Or(CheckRestorePage(c.GetPage()), checkPageFits(tx, v, c.GetPage())); res.Code == wire.Code_OK {
			tx.StageRestorePage(v, c.GetPage())
		}
	}
}

// CheckRestorePage validates one part of the keys, timers and items of a session that is restored from a backup,
// without reference to the state. Call it before the page is proposed, because nodes could not decode a log entry whose
// page has too many keys and items.
func CheckRestorePage(page *wire.RestorePage) wire.Code {
	items := page.GetCollection().GetItems()
	switch {
	case len(page.GetKeys())+len(items) > wire.ItemChangesMax:
		return wire.Code_TOO_MANY_ITEMS
	case page.GetCollection().GetClear(), slices.ContainsFunc(page.GetKeys(), (*wire.Change).GetDelete),
		slices.ContainsFunc(items, func(c *wire.ItemChange) bool { return c.GetReplaced() != nil }),
		slices.ContainsFunc(page.GetTimers(), func(c *wire.TimerChange) bool {
			return c.GetCancel() || c.GetAttempt() != nil || !c.GetId().IsWork()
		}):
		return wire.Code_BAD_REQUEST
	}
	return checkWrite(&wire.Write{Changes: page.GetKeys(), Timers: page.GetTimers(), Listing: page.GetListing()})
}

// checkPageFits returns OK if a page of keys, timers and items may be added to the unfinished restore v. Its items must
// follow those of the earlier pages, and the session must stay within its limits and the cluster's disk budget.
func checkPageFits(tx *state.Tx, v *state.Restore, page *wire.RestorePage) wire.Code {
	var plan writePlan
	if c := page.GetCollection(); c != nil {
		if !v.Precedes(c) {
			return wire.Code_BAD_REQUEST
		}
		if code := plan.planCollections(tx, &v.Draft, []*wire.CollectionChange{c}); code != wire.Code_OK {
			return code
		}
	}
	plan.grown += state.ListingBytes(page.GetListing())
	added, timers := 0, v.Draft.Timers()+len(page.GetTimers())
	for _, c := range page.GetKeys() {
		added += state.EntryBytes(c.GetKey(), c.GetValue())
	}
	for _, c := range page.GetTimers() {
		added += state.TimerBytes(state.TimerAfter(c, nil, tx.TimeUS(), tx.Position()))
	}
	switch {
	case timers > wire.AlarmsMax:
		return wire.Code_TOO_MANY
	case v.Draft.StateBytes()+added > wire.StateBytesMax+timers*state.TimerStateFreeBytes: // see recordsFailureOnly
		return wire.Code_STATE_TOO_LARGE
	case tx.WouldExceedBudget(plan.grown + added):
		return wire.Code_BUDGET_EXCEEDED
	}
	return wire.Code_OK
}

func applyEndRestore(tx *state.Tx, c *wire.EndRestore, res *wire.Result) {
	id := c.GetSession()
	_, restored := tx.LookupOpen(id, c.GetNonce())
	switch v, code := findRestore(tx, id, c.GetNonce(), c.GetRestore()), checkSlotAtRest(tx, id); {
	case restored:
		res.Duplicate = true
	case c.GetAbort() && v != nil:
		tx.DropRestore(v)
	case code != wire.Code_OK:
		res.Code = code
	case c.GetAbort():
	case v == nil || c.GetPages() != v.Pages:
		res.Code = wire.Code_CHANGE_MISMATCH
	case tx.AwaitsFormerClusterLeases():
		res.Code = wire.Code_RETRY
	default:
		res.Code = cmp.Or(checkRestoredSession(tx, v), checkRestoredRevocations(tx, c.GetRevocations()))
		if res.Code == wire.Code_OK {
			if tx.BeforeRestore != nil {
				tx.BeforeRestore(&tx.Reader, c)
			}
			addRestoredSession(tx, tx.TakeDraft(v), c)
			res.Epoch = v.Draft.FirstEpoch
			if !c.GetImported() {
				applyNoteAct(tx, &wire.NoteAct{Session: id, Act: "restore", By: c.GetBy()}, res)
			}
		}
	}
	if res.Code == wire.Code_OK {
		res.Location, res.RecordVersion = tx.Location(id), tx.Cells().Own().GetVersion()
	}
}

func checkRestoredRevocations(tx *state.Tx, list []*wire.Revocation) wire.Code {
	switch {
	case slices.ContainsFunc(list, func(v *wire.Revocation) bool {
		return len(v.GetIdentity()) > wire.IdentityBytesMax || v.GetIssuedUs() <= 0
	}):
		return wire.Code_BAD_REQUEST
	case len(list) > min(wire.RestoreRevocationsMax, max(wire.RevocationsMax-tx.RevocationCount(), 0)):
		return wire.Code_TOO_MANY
	}
	return wire.Code_OK
}

// addRestoredSession adds s, a session that was restored from a backup. If a session with the same id exists, it is
// closed, and s counts as another session, with a new first epoch.
//
// The owner of the closed session may answer queries under its lease until it applies this command. So that worker
// becomes the owner of s: no other node can then serve s before the worker has noticed the change, or is fenced (P1,
// P4). If there is no valid owner, s sleeps.
func addRestoredSession(tx *state.Tx, s *state.Session, c *wire.EndRestore) {
	var owner state.Owner
	if old := tx.Edit(s.ID); old != nil {
		ofAllClients := tx.Revocation(s.ID, "")
		owner = old.Owner
		endSession(tx, old, wire.Code_SESSION_CLOSED, "session restored")
		if ofAllClients != nil {
			tx.MergeRevocation(ofAllClients, ofAllClients.GetUntilUs())
		}
	}
	s.ResetTTL(tx.TimeUS())
	s.Opened = tx.SlotVersionForOpen(s.ID)
	tx.SkipToOwnFirstEpoch()
	if tx.IsValid(owner) {
		s.ResetTTL(tx.TimeUS() + formerLeaseUS) // an expiry would free the id for another owner
		tx.AssignOwner(s, owner, &wire.OwnerChange{Reason: state.ReasonRestored, By: truncateNote(c.GetBy())})
	} else {
		s.Epoch = tx.AllocateEpoch()
		tx.Emit(state.Event{Kind: state.EventSession, Session: s.ID})
	}
	s.FirstEpoch, s.Recovery, s.Change = s.Epoch, currentRecovery(tx), tx.Position()
	if s.Shared && !s.Opener().IsZero() { // guests may have stored all of it
		tx.ChargeNobody(s)
	}
	tx.AddSession(s)
	for _, v := range c.GetRevocations() {
		own := &wire.Revocation{Session: s.ID, Identity: v.GetIdentity(), IssuedUs: v.GetIssuedUs(), By: truncateNote(v.GetBy())}
		tx.MergeRevocation(own, tx.ShiftFrom(0, 0).Apply(table.LogTime, v.GetUntilUs()))
	}
}
