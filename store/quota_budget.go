package store

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// checkSpace returns BUDGET_EXCEEDED or QUOTA_EXCEEDED if the planned Write would exceed a budget of the cluster or a
// quota, and otherwise OK. It may change the plan to make the Write fit: if no client is attached, it gives up the
// pushes that the session holds for the next client, and it lets the idempotency record of a deletion exceed the
// budgets. delivered is the message whose handler has made the Write, or nil.
func (p *writePlan) checkSpace(tx *state.Tx, s *state.Session, c *wire.Write, delivered *wire.Message) wire.Code {
	p.bill = newBill(tx, s, c, delivered)
	code := p.checkBudgetAndQuota(tx, s, c, p.grown)
	if code != wire.Code_OK && p.makeExact(tx, s) {
		code = p.checkBudgetAndQuota(tx, s, c, p.grown)
	}
	if code != wire.Code_OK && !s.HasAttachedReceiver() &&
		p.checkBudgetAndQuota(tx, s, c, p.grown-s.Pushes.Charge(p.outbox)) == wire.Code_OK {
		p.grown -= s.Pushes.Charge(p.outbox)
		p.outbox, code = state.Size{}, wire.Code_OK
	}
	if code == wire.Code_BUDGET_EXCEEDED && isDeletion(tx, c) && tx.AllowsOverdraft(c.Record(), c.GetReply()) {
		p.overdraft = true
		return wire.Code_OK
	}
	p.overdraft = c.Record() != nil && freesSpace(tx, c) && tx.IsShareFull(s.FirstEpoch, c.Record()) // see resolveKey
	return code
}

// upgradeAllowance is how many bytes a Write may add beyond the cluster's budgets if it upgrades a session's state to
// the application's newer version. No quota applies to such a Write. Until a session is upgraded, no handler can read
// it or delete from it, so a refusal would keep its user from freeing space.
const upgradeAllowance = 4 << 10

// checkBudgetAndQuota decides whether there is space for a Write that makes its session grow by so many bytes. The first
// case that applies decides.
func (p *writePlan) checkBudgetAndQuota(tx *state.Tx, s *state.Session, c *wire.Write, grown int) wire.Code {
	added := grown + p.bill.messageBytes
	hasRecord := c.Record() != nil
	switch {
	case c.GetHook().GetUpgrade():
		if added > upgradeAllowance && tx.WouldExceedBudget(added) {
			return wire.Code_BUDGET_EXCEEDED
		}
		return wire.Code_OK
	case hasRecord && tx.WouldExceedBudget(added+state.RecordCharge(c.GetReply())):
		return wire.Code_BUDGET_EXCEEDED
	case isDeletion(tx, c), c.GetNode().GetRefused(), c.GetNode().GetUpkeep():
		return wire.Code_OK
	case s.Closing && fitsClosingAllowance(tx, c): // the session frees its space only after the close hooks of its streams
		return wire.Code_OK
	case tx.WouldExceedBudget(added) && !p.isPaidByExpiry(tx, s, c):
		return wire.Code_BUDGET_EXCEEDED
	case !p.fitsQuota(tx, s, c, grown), !p.fitsTokenQuota(tx, s, grown):
		return wire.Code_QUOTA_EXCEEDED
	}
	return wire.Code_OK
}

// isPaidByExpiry reports whether the Write is that of an expiry hook, and its messages need no more space than the
// session's end will free.
func (p *writePlan) isPaidByExpiry(tx *state.Tx, s *state.Session, c *wire.Write) bool {
	return p.bill.expires && p.bill.messageBytes <= s.StoredBytes() && !opensReceiver(tx, c)
}

// isDeletion reports whether a Write counts as a deletion. The budgets do not apply to a deletion, so that a full
// cluster can be emptied (S9). A Write counts if it deletes keys or items or cancels timers, and neither stores
// data nor sets a timer. A Write that closes its session counts whatever else it changes, if its messages
// fit closingAllowance.
func isDeletion(tx *state.Tx, c *wire.Write) bool {
	switch {
	case freesSpace(tx, c):
		return true
	case c.GetClose():
		return fitsClosingAllowance(tx, c)
	}
	return len(c.GetTimers()) > 0 && !setsTimer(c) && !storesData(c)
}

// closingAllowance is how many bytes of messages, such as a last bill, a Write of a closing session may add beyond the
// cluster's budgets. The sum is bounded, because a full cluster opens no sessions.
const closingAllowance = 8 << 10

// fitsClosingAllowance reports whether a Write's messages fit closingAllowance. One that must open its receiver in this
// cell never fits, because a full cell would return it to a sender that is gone.
func fitsClosingAllowance(tx *state.Tx, c *wire.Write) bool {
	sent := 0
	for _, m := range c.GetSends() {
		sent += state.MessageCharge(m)
	}
	return sent <= closingAllowance && !opensReceiver(tx, c)
}

// opensReceiver reports whether a message of the Write must open its receiver in this cell.
func opensReceiver(tx *state.Tx, c *wire.Write) bool {
	return slices.ContainsFunc(c.GetSends(), func(m *wire.Message) bool {
		return m.GetOpen() != nil && !tx.HasSession(m.GetTo()) && tx.MissingSessionCode(m.GetTo()) != wire.Code_OTHER_CELL
	})
}

// freesSpace reports whether the Write only deletes, and does not give its session a user, which adds an entry to an index.
func freesSpace(tx *state.Tx, c *wire.Write) bool {
	return deletesOnly(c) && userAtLevel5(tx, c.GetAttributes()) == ""
}

// deletesOnly reports whether the Write only deletes keys, items, its listing, or its session.
func deletesOnly(c *wire.Write) bool {
	deletes := c.GetClose() || c.GetListing() != nil || len(c.GetChanges())+len(c.GetCollections()) > 0
	return deletes && c.GetUnowned().GetOpen() == nil && len(c.GetTimers()) == 0 && !storesData(c)
}

// storesData reports whether the Write sets a key, an item or a listing, or has a push or a message.
func storesData(c *wire.Write) bool {
	setsKey := slices.ContainsFunc(c.GetChanges(), func(ch *wire.Change) bool { return !ch.GetDelete() })
	return setsKey || setsItems(c.GetCollections()) || len(c.GetPushes())+len(c.GetSends())+len(c.GetListing().GetTags()) > 0
}
