package state

import (
	"math/bits"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// payersMax bounds the users who pay for parts of one session, because the command that ends the session visits them all (S6).
const payersMax = 10_000

// pendingFreeBytes is the part of a session's replies and pushes for which no guest pays. It saves the calls in a quiet
// session a change of their payment.
const pendingFreeBytes = 1 << 10

// payment is the part of a session that counts for a user who is not its opener. An empty payment is not stored.
type payment struct {
	session            string
	payer              wire.CallerKey
	bytes, own, unread int           // as in Usage
	pending            int           // for replies and pushes that are not acknowledged; part of Usage.Bytes
	isSponsor          bool          // see Session.Sponsor
	items              []itemPayment // parts of bytes; see quota_item_payers.go
}

func (p *payment) exists() bool { return p.bytes > 0 || p.unread > 0 || p.pending > 0 || p.isSponsor }

var payments = table.Declare(&table.Table[payment]{
	ID: 180, Name: "payments", InSpace: true,
	Key: func(k table.Key, p *payment) table.Key { return callerKey(k, p.payer) },
	Code: func(p *payment, c *table.Coder) {
		if key, ok := c.Decoding(); ok {
			p.payer = wire.DecodeCallerKey(key)
		}
		c.String(&p.session)
		table.Number(c, &p.bytes)
		table.Number(c, &p.own)
		table.Number(c, &p.unread)
		table.Number(c, &p.pending)
		hasItems := len(p.items) > 0
		c.Flags(&p.isSponsor, &hasItems)
		if hasItems {
			table.List(c, &p.items, (*itemPayment).code)
		}
	},
	Valid:   (*payment).exists,
	Indexes: []*table.Index[payment]{paymentsBySize, paymentsByPending, paymentsByUser},
	Sums: []*table.Sum[payment]{{ID: usageID, Extends: true, Term: func(k table.Key, p *payment) (table.Key, table.Counts) {
		return callerKey(k, p.payer), Usage{one(p.isSponsor), int64(p.bytes + p.pending), int64(p.own), int64(p.unread)}.counts()
	}}},
})

// largestFirst returns an index of each session's payments. It orders them only by powers of two, so that few Writes change it.
func largestFirst(id byte, size func(*payment) int) *table.Index[payment] {
	return &table.Index[payment]{ID: id, PerSpace: true, Key: func(k table.Key, p *payment) table.Key {
		if size(p) == 0 {
			return nil
		}
		return k.Uint(uint64(bits.LeadingZeros64(uint64(size(p)))))
	}}
}

var (
	paymentsBySize    = largestFirst(181, (*payment).otherBytes)
	paymentsByPending = largestFirst(183, func(p *payment) int { return p.pending })
	paymentsByUser    = &table.Index[payment]{ID: 182, Key: func(k table.Key, p *payment) table.Key {
		if p.payer.Kind != wire.CallerUser {
			return nil
		}
		return k.Text(p.payer.Name).Text(p.session)
	}}
)

// findPayment returns what a user pays of a session, which may be nothing.
func (r *Reader) findPayment(s *Session, payer wire.CallerKey) *payment {
	if p := payments.In(&s.Rows).Get(r, callerKey(table.NewKey(), payer)); p != nil {
		return p
	}
	return &payment{session: s.ID, payer: payer}
}

// paidSessions returns a page of the ids of the sessions in which a user has a payment.
func (r *Reader) paidSessions(identity, after string, limit int) (ids []string) {
	for key := range paymentsByUser.Scan(r, table.Range{Prefix: table.NewKey().Text(identity), From: table.NewKey().Text(after)}) {
		if len(ids) >= limit {
			break
		}
		if id, _ := key.CutText(); id != after {
			ids = append(ids, id)
		}
	}
	return ids
}

// CanPay reports whether a caller pays for what it adds to a session, instead of the opener. An anonymous caller does
// so only if addresses have a quota, and no user has opened the session.
func (r *Reader) CanPay(s *Session, c wire.CallerKey) bool {
	isPayingAddress := c.Kind == wire.CallerAddress && s.Identity == "" && r.cluster.GetAddressQuota() != nil
	hasQuota := c.Kind == wire.CallerUser || isPayingAddress
	if !hasQuota || c == s.Opener() {
		return false
	}
	return s.payers < payersMax || r.findPayment(s, c).exists()
}

// ImposedBytes returns what a guest pays in a session beyond Usage.OwnBytes. For the zero key it returns the stored bytes
// of that kind for which no guest pays.
func (r *Reader) ImposedBytes(s *Session, guest wire.CallerKey) int {
	if guest.IsZero() {
		return min(s.imposedBytes, s.StoredBytes()-s.paidBytes)
	}
	p := r.findPayment(s, guest)
	return p.bytes - p.own + p.pending
}

// PaidBytes returns how many of a session's stored bytes count for a guest, or for the opener if guest is the zero key.
func (r *Reader) PaidBytes(s *Session, guest wire.CallerKey) int {
	if guest.IsZero() {
		return s.StoredBytes() - s.paidBytes
	}
	return r.findPayment(s, guest).bytes
}

// noPayer stands for the unknown users who have stored the bytes of a restored session. No API token has this name.
var noPayer = wire.CallerKey{Kind: wire.CallerToken, Name: "\x00"}

// ChargeNobody makes the stored bytes of a new session count for no user.
func (tx *Tx) ChargeNobody(s *Session) { tx.pay(s, payment{payer: noPayer, bytes: s.StoredBytes()}) }

// pay adds to the payment of add.payer. It returns the change of the payment's bytes, which never fall below zero. What is
// paid for items that name the payer changes only by add.items, which must then make up add.bytes.
func (tx *Tx) pay(s *Session, add payment) int {
	if add.bytes == 0 && add.unread == 0 && add.pending == 0 {
		return 0
	}
	p := tx.findPayment(s, add.payer)
	existed := p.exists()
	for _, l := range add.items {
		p.addItems(l)
	}
	bytes := max(add.bytes, -p.otherBytes())
	p.bytes += bytes
	p.own = max(0, min(p.own+add.own, p.bytes))
	p.unread += add.unread
	pending := max(add.pending, -p.pending)
	p.pending += pending
	s.paidPendingBytes += pending
	p.isSponsor = p.payer == s.Sponsor
	s.paidBytes += bytes
	s.paidUnreadBytes += add.unread
	s.payers += int(one(p.exists()) - one(existed))
	if p.exists() {
		payments.In(&s.Rows).Put(tx, p)
	} else if existed {
		payments.In(&s.Rows).Delete(tx, p)
	}
	return bytes
}

// UnpaidPendingBytes returns the size of the session's unacknowledged replies and pushes, less the free part and what
// guests pay. It is negative if the free part is not used up, or if guests pay too much.
func (s *Session) UnpaidPendingBytes() int {
	n := s.Pushes.Charge(s.Pushes.Outbox)
	for i := range s.Windows {
		n += s.Windows[i].Replies.Charge()
	}
	return n - pendingFreeBytes - s.paidPendingBytes
}

// refundPending refunds the guests of a session for the replies and pushes that a command has dropped, the largest first.
func (tx *Tx) refundPending(s *Session) {
	for s.paidPendingBytes > 0 && s.UnpaidPendingBytes() < 0 {
		payer, ok := findLargest(&tx.Reader, s, paymentsByPending)
		if !ok {
			return
		}
		tx.pay(s, payment{payer: payer, pending: s.UnpaidPendingBytes()})
	}
}

// ChargeGuest records by how many bytes a caller who CanPay has made a session's StoredBytes grow, and its replies and
// pushes. If the session has shrunk, that caller is refunded first, then the largest payers, and the opener last. isOwn is
// as for ChargeOpener.
func (tx *Tx) ChargeGuest(s *Session, guest wire.CallerKey, grown, pending int, isOwn bool) {
	paid := tx.pay(s, payment{payer: guest, bytes: grown, own: grown * int(one(isOwn)), pending: pending})
	tx.refundLargest(s, paid-grown)
}

// ChargeOpener records that StoredBytes has grown by so many bytes, for which no guest pays. isOwn says whether the
// bytes count in Usage.OwnBytes. If the session has shrunk, the opener is refunded first, and then the largest payers.
func (tx *Tx) ChargeOpener(s *Session, grown int, isOwn bool) {
	if !isOwn {
		s.imposedBytes += grown
	}
	if s.imposedBytes == 0 && s.paidBytes == 0 {
		return
	}
	rest := s.StoredBytes() - s.paidBytes
	s.imposedBytes = max(0, min(s.imposedBytes, rest))
	tx.refundLargest(s, min(-grown, -rest))
}

// refundLargest takes up to so many bytes off the largest payments of a session.
func (tx *Tx) refundLargest(s *Session, bytes int) {
	for bytes > 0 {
		payer, ok := findLargest(&tx.Reader, s, paymentsBySize)
		if !ok {
			return
		}
		bytes += tx.pay(s, payment{payer: payer, bytes: -bytes})
	}
}

// findLargest returns a session's first payer in an index of largestFirst, and whether there is one.
func findLargest(r *Reader, s *Session, x *table.Index[payment]) (wire.CallerKey, bool) {
	key, ok := x.First(r, x.In(&s.Rows))
	_, key = key.CutUint() // the size
	_, key = key.CutUint() // the space
	return wire.DecodeCallerKey(key), ok
}
