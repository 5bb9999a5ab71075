package store

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetInherit, applyInherit,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: waitsForRecovery, followers: followersAwait})
}

// applyInherit gives new owners to a batch of sessions whose owner's incarnation has ended. Unlike Assign,
// it keeps the sessions' attachments (F1), so that clients can return to the new owner without another commit. The indexes
// of the sessions that cannot be assigned are listed in res.Skipped.
func applyInherit(tx *state.Tx, c *wire.Inherit, res *wire.Result) {
	if n := len(c.GetSessions()); n == 0 || n > wire.IdleBatchMax || !isValidPlan(tx, c.GetSessions(), c.GetNewOwners()) {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	awaitsClients := make([]bool, len(c.GetNewOwners()))
	for i, m := range c.GetSessions() {
		s, newOwner := tx.Edit(m.GetSession()), state.OwnerOf(c.GetNewOwners()[m.GetTo()])
		if s == nil || checkAssign(tx, s, m.GetEpoch(), newOwner) != wire.Code_OK {
			res.Skipped = append(res.Skipped, uint32(i))
			continue
		}
		reassign(tx, s, newOwner, c)
		s.InheritAttachments()
		s.Change = tx.Position()
		if s.HasAttachedClient() {
			dropStaleWindows(tx, s)
			awaitsClients[m.GetTo()] = true
		}
	}
	for i, newOwner := range c.GetNewOwners() {
		if awaitsClients[i] {
			tx.Emit(state.Event{Kind: state.EventInherited, Worker: newOwner.GetWorker()})
		}
	}
}

// ResumeInherited lets a client return after a failover without a commit. If the client of the Attach c still has the
// attachment that the new owner has inherited, and may use it, ResumeInherited returns a result like that of a
// committed Attach, and the attachment's number. Otherwise it returns nil, and the owner must propose c. It changes
// nothing.
//
// The caller must make sure that the replica r has applied all commands that the owner has proposed for the session
// (F2).
func ResumeInherited(r *state.Reader, c *wire.Attach) (res *wire.Result, number uint64) {
	s := findSettledSession(r, c)
	if s == nil {
		return nil, 0
	}
	i := slices.IndexFunc(s.Attachments, func(a state.Attachment) bool { return a.Client == string(c.GetClient()) })
	if i < 0 || !wire.IsInherited(s.Attachments[i].Number) || checkClient(r, s, c) != wire.Code_OK {
		return nil, 0
	}
	return unloggedResult(r, s), s.Attachments[i].Number
}
