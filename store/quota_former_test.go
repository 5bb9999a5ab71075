package store

import (
	"cmp"
	"math/rand/v2"
	"sort"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// oldPlan has the rules for quotas of release 0.5.0.
type oldPlan struct {
	stored, unread int
	payer          payer
}

// payer says who pays for a Write.
type payer struct {
	guest wire.CallerKey // zero if the opener pays
	limit eighths        // for a Write that stores something
	// isOwn is set if the bytes count in Usage.OwnBytes, and may use ownReserve.
	isOwn bool
	// isSessionWork is set for an alarm, a leave hook, a tick, a signal or a save, which any member may have caused.
	isSessionWork bool
}

// choosePayer sets p.payer.
func (p *oldPlan) choosePayer(tx *state.Tx, s *state.Session, c *wire.Write) {
	user, timer := wire.DecodeCallerKey(c.GetUser()), c.GetTimer().GetId()
	isAlarm := timer != nil && !timer.IsTask()
	isLeave := len(c.GetMembers()) > 0 && c.GetMembers()[0].GetDelete()
	p.payer = payer{limit: callLimit, isOwn: !isAlarm && !isLeave && c.GetDelivery() == nil}
	if timer != nil || isLeave || c.GetDelivery() != nil || c.GetNode().GetReport() != nil {
		p.payer.limit = backgroundLimit
	}
	switch {
	case c.GetByOpener():
	case tx.CanPay(s, user):
		p.payer.guest = user
	default:
		p.payer = payer{limit: callLimit}
	}
	p.payer.isSessionWork = string(c.GetUser()) == wire.UnknownUser || (isAlarm || isLeave) && (c.GetByOpener() || !user.IsZero())
}

// fitsQuota reports whether the payer can afford a Write that makes its session grow by so many bytes.
func (p *oldPlan) fitsQuota(tx *state.Tx, s *state.Session, c *wire.Write, grown int) bool {
	isGuest := !p.payer.guest.IsZero()
	bytes := grown - p.unread
	if isGuest {
		pending := bytes - p.stored
		bytes = p.stored + max(0, pending+min(0, s.UnpaidPendingBytes()))
	}
	sent := 0
	for _, m := range c.GetSends() {
		if len(m.GetUser()) > 0 || p.payer.isSessionWork {
			sent += state.MessageCharge(m)
		}
	}
	isEnding := s.Closing || c.GetClose() || len(c.GetUser()) == 0 && !c.GetByOpener() && isExpiry(tx, s, c)
	if s.Closing { // only its messages outlast the session
		bytes = 0
	} else if isEnding {
		bytes = -s.StoredBytes()
	}
	bytes += sent
	if bytes <= 0 {
		return true
	}
	a := tx.Allowance(p.payer.guest)
	if !isGuest {
		a = tx.OpenerAllowance(s)
	}
	limit := p.payer.limit
	sendsLittle := sent == 0 || fitsClosingAllowance(tx, c)
	if isEnding || p.stored <= 0 && sendsLittle {
		limit = replyLimit
	} else if limit > callLimit && takesLastEighth(tx, bytes) {
		limit = callLimit
	}
	if p.payer.isSessionWork && !isEnding {
		return p.fitsSessionWork(tx, s, a, limit, bytes, sent)
	}
	return fitsLimit(a, bytes, limit) || p.payer.isOwn && sendsLittle && fitsReserve(a, bytes) ||
		c.GetDelivery() != nil && (isGuest || c.GetByOpener()) && fitsDelivery(a, bytes, tx.Inbox(s.ID, 0, 1)[0])
}

// isExpiry reports whether a Write is that of an expiry hook, and lets its session end.
func isExpiry(tx *state.Tx, s *state.Session, c *wire.Write) bool {
	return c.GetDelivery() != nil && len(c.GetTimers()) == 0 && tx.Inbox(s.ID, 0, 1)[0].GetExpiresUs() != 0
}

// fitsSessionWork reports whether an alarm, a hook, a tick, a signal or a save may add so many bytes, of which sent are
// messages. Another member may have caused that work, so it has an allowance and limits beside its payer's quota.
func (p *oldPlan) fitsSessionWork(tx *state.Tx, s *state.Session, a state.Allowance, limit eighths, bytes, sent int) bool {
	fits, users := fitsLimit(a, bytes, limit), state.Allowance{Quota: tx.Cluster().GetIdentityQuota()}
	if users.Quota.GetBytes() == 0 || fits && p.stored <= 0 && sent == 0 {
		return fits
	}
	held := tx.ImposedBytes(s, p.payer.guest) + bytes
	isSmall := held <= workAllowance(users.Quota.GetBytes())
	switch {
	case takesLastEighth(tx, bytes):
		return fits && isSmall && sent == 0
	case a.Quota == nil:
		return p.stored <= 0 || int64(held) <= backgroundLimit.of(users)
	}
	return fits || isSmall && !p.payer.guest.IsZero() && fitsLimit(a, sent, allowanceSendLimit)
}

// fitsTokenQuota is like fitsQuota, for the API token that has opened the session.
func (p *oldPlan) fitsTokenQuota(tx *state.Tx, s *state.Session, grown int) bool {
	return grown <= p.unread || fitsLimit(tx.Allowance(s.TokenKey()), grown-p.unread, callLimit)
}

func (p *oldPlan) checkBudgetAndQuota(tx *state.Tx, s *state.Session, c *wire.Write, grown int) wire.Code {
	sent := 0
	for _, m := range c.GetSends() {
		sent += state.MessageCharge(m)
	}
	switch record := state.RecordCharge(c.GetReply()); {
	case c.GetHook().GetUpgrade():
		if grown+sent > upgradeAllowance && tx.WouldExceedBudget(grown+sent) {
			return wire.Code_BUDGET_EXCEEDED
		}
	case c.GetNode().GetRecord() != nil && tx.WouldExceedBudget(grown+sent+record):
		return wire.Code_BUDGET_EXCEEDED
	case isDeletion(tx, c), c.GetNode().GetRefused():
	case s.Closing && fitsClosingAllowance(tx, c): // the session frees its space only after the close hooks of its streams
	case tx.WouldExceedBudget(grown+sent) && (sent > s.StoredBytes() || opensReceiver(tx, c) || !isExpiry(tx, s, c)):
		return wire.Code_BUDGET_EXCEEDED
	case !p.fitsQuota(tx, s, c, grown), !s.Closing && !c.GetClose() && !p.fitsTokenQuota(tx, s, grown) && !isExpiry(tx, s, c):
		return wire.Code_QUOTA_EXCEEDED
	}
	return wire.Code_OK
}

func oldMayOpen(tx *state.Tx, s *state.Session, by payer) bool {
	hasPlace := func(a state.Allowance) bool {
		return a.Quota.GetSessions() == 0 || uint64(a.Sessions) < a.Quota.GetSessions()
	}
	user, token := tx.Allowance(cmp.Or(s.Sponsor, s.Opener())), tx.Allowance(s.TokenKey())
	return hasPlace(token) && fitsLimit(token, s.Bytes(), callLimit) &&
		hasPlace(user) && (fitsLimit(user, s.Bytes(), by.limit) || by.isOwn && fitsReserve(user, s.Bytes()))
}

func oneOf[T any](rng *rand.Rand, values ...T) T { return values[rng.IntN(len(values))] }

var someAddress = wire.CallerKey{Kind: wire.CallerAddress, Name: "1234"}

// newRandomRoom returns a store with the session s, whose opener, guest and API token have used some of their quotas.
func newRandomRoom(t *testing.T, rng *rand.Rand) *harness {
	h := newHarness(t)
	h.createLimitedToken("blog", "", &wire.Quota{Bytes: 500_000})
	h.ok(with(as(oneOf(rng, "", "ada"), 0, h.openCmd("s", "w1")), func(c *wire.Command) {
		c.GetOpen().Shared, c.GetOpen().Token = true, oneOf(rng, "", "blog")
	}))
	for _, user := range []string{"", "ada", "eve"} {
		h.ok(h.changeBy(user, sized("call"+user, oneOf(rng, 100, 5000, 60_000))))
		h.ok(h.alarmOf(user, sized("alarm"+user, oneOf(rng, 100, 12_000, 90_000))))
	}
	return h
}

func randomBilledWrite(rng *rand.Rand) *wire.Write {
	c := &wire.Write{Close: rng.IntN(8) == 0, Reply: &wire.Reply{}}
	switch rng.IntN(6) {
	case 0:
		c.Origin = fromClient(&wire.ClientOrigin{})
	case 1:
		c.Origin = fromNode(oneOf(rng, &wire.NodeOrigin{}, &wire.NodeOrigin{Refused: true},
			&wire.NodeOrigin{Report: &wire.AttemptRef{}}, &wire.NodeOrigin{Record: &wire.KeyedCall{}}))
	case 2:
		c.Origin = fromTimer(&wire.Timer{Id: oneOf(rng, &wire.TimerID{Name: "a"}, wire.TaskTimer("t", ""))})
	case 3:
		c.Origin = &wire.Write_Hook{Hook: &wire.HookOrigin{Upgrade: rng.IntN(4) == 0}}
	default:
		c.Origin = &wire.Write_Delivery{Delivery: &wire.Delivery{}}
	}
	if c.ByOpener = rng.IntN(4) == 0; !c.ByOpener {
		eve := wire.UserKey("eve").Encode()
		c.User = oneOf(rng, nil, eve, eve, wire.UserKey("ada").Encode(), someAddress.Encode(), []byte(wire.UnknownUser))
	}
	c.Members = oneOf(rng, nil, nil, nil, []*wire.MemberChange{{Delete: rng.IntN(2) == 0}})
	c.Timers = oneOf(rng, nil, nil, []*wire.TimerChange{{Cancel: rng.IntN(2) == 0}})
	c.Changes = oneOf(rng, nil, []*wire.Change{{Delete: rng.IntN(4) == 0}})
	for range oneOf(rng, 0, 0, 1, 2) {
		size := oneOf(rng, 0, closingAllowance-state.MessageCharge(nil)+rng.IntN(2), rng.IntN(len(zeros)))
		c.Sends = append(c.Sends, &wire.Message{
			To: "other", Payload: zeros[:size], User: oneOf(rng, nil, someAddress.Encode()), Open: oneOf(rng, nil, nil, &wire.MessageOpen{}),
		})
	}
	return c
}

var zeros = make([]byte, 200_000)

// TestQuotaRulesAgreeWithFormer compares the rules on random Writes. For each Write it searches a growth at which the
// former verdict changes, so the two rules are compared on both sides of a limit, one byte apart.
func TestQuotaRulesAgreeWithFormer(t *testing.T) {
	rng, verdicts, limits := rand.New(rand.NewPCG(1, 2)), map[wire.Code]int{}, 0
	for range 100 {
		h := newRandomRoom(t, rng)
		tx := h.s.machine.Begin(h.s.Index()+1, 0)
		s := *tx.Header("s")
		for range 5000 {
			quota := &wire.Quota{Bytes: uint64(oneOf(rng, 0, 1, rng.IntN(100_000), rng.IntN(400_000))), Sessions: uint64(rng.IntN(3))}
			m := &wire.Message{To: "s", Id: 1, Payload: zeros[:oneOf(rng, 0, 9000)], ExpiresUs: uint64(rng.IntN(2))}
			state.Messages.Put(tx, m)
			tx.UpdateCluster(func(c *wire.ClusterRow) {
				c.IdentityQuota, c.AddressQuota = oneOf(rng, nil, quota, quota, quota), oneOf(rng, nil, quota)
				c.DiskBudget = oneOf(rng, 1, 1<<30, 1<<30, tx.RowBytes()+rng.Uint64N(100_000))
			})
			s.Closing = rng.IntN(8) == 0
			c := randomBilledWrite(rng)
			if c.GetDelivery() == nil {
				m = nil
			}
			p, old := writePlan{bill: newBill(tx, &s, c, m), unread: oneOf(rng, 0, 0, 500)}, oldPlan{}
			old.choosePayer(tx, &s, c)
			if b := p.bill; old.payer != (payer{b.guest, b.limit, b.isOwn, b.isSessionWork}) {
				t.Fatalf("the payer is %+v, and was %+v", b, old.payer)
			}
			fixed, variesStored := oneOf(rng, -100, 0, 0, 1, 3000), rng.IntN(2) == 0
			compare := func(grown int) wire.Code {
				p.stored = fixed
				if variesStored {
					p.stored = grown - fixed
				}
				old.stored, old.unread = p.stored, p.unread
				want := old.checkBudgetAndQuota(tx, &s, c, grown)
				if got := p.checkBudgetAndQuota(tx, &s, c, grown); got != want {
					t.Fatalf("%+v, grown by %d: got %v, want %v", old, grown, got, want)
				}
				verdicts[want]++
				return want
			}
			const lowest, span = -500_000, 2_000_000
			first := compare(lowest)
			if sort.Search(span, func(n int) bool { return compare(lowest+n) != first }) < span {
				limits++
			}
			for kind, by := range map[writeKind]payer{
				userCall: {limit: callLimit, isOwn: true}, userMessage: {limit: backgroundLimit}, unpaidWork: {limit: callLimit},
			} {
				opened := oneOf(rng, &s, &state.Session{ID: "new", Identity: "ada"})
				if mayOpen(tx, opened, kind) != oldMayOpen(tx, opened, by) {
					t.Fatalf("the rules for an open differ for %+v", by)
				}
			}
		}
	}
	t.Log(verdicts, limits, "limits")
}
