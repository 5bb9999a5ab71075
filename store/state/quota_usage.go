package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Usage is what counts for one user, anonymous address or API token in a cell.
type Usage struct {
	Sessions int64
	// Bytes counts against the quota: the caller's part of each session, and the caller's messages that wait.
	Bytes int64
	// OwnBytes is the part of Bytes that the caller has chosen to store. It omits replies and pushes, and what ticks,
	// alarms and anonymous guests have added to the caller's sessions. It also omits messages and what they store, because
	// a tick or an alarm may have sent them.
	OwnBytes int64
	// UnreadBytes is the size of the messages that streams hold for the caller. It is not part of Bytes.
	UnreadBytes int64
}

func (u Usage) counts() table.Counts {
	return table.Counts{u.Sessions, u.Bytes, u.OwnBytes, u.UnreadBytes}
}

func usageFrom(n table.Counts) Usage { return Usage{n[0], n[1], n[2], n[3]} }

// usageID is the id of the sum that holds each caller's Usage, under its encoded wire.CallerKey. Sessions, payments and
// messages all add to it, so the check of a quota reads one entry.
const usageID = 33

var (
	usageOfOpener = &table.Sum[Session]{ID: usageID, Term: func(k table.Key, s *Session) (table.Key, table.Counts) {
		switch {
		case s.Identity != "":
			return callerKey(k, wire.UserKey(s.Identity)), s.openerUsage().counts()
		case len(s.Address) > 0:
			return append(append(k, byte(wire.CallerAddress)), s.Address...), s.openerUsage().counts()
		}
		return nil, table.Counts{}
	}}
	// A session counts whole for the API token that has opened it, whoever writes to it.
	usageOfToken = &table.Sum[Session]{ID: usageID, Extends: true, Term: func(k table.Key, s *Session) (table.Key, table.Counts) {
		if s.Token == "" {
			return nil, table.Counts{}
		}
		u := Usage{Sessions: 1, Bytes: int64(s.Bytes() - s.unreadBytes)}
		if s.Identity == "" {
			u.UnreadBytes = s.OpenerUnreadBytes()
		}
		return callerKey(k, s.TokenKey()), u.counts()
	}}
	usageOfSender = &table.Sum[wire.Message]{
		ID:      usageID,
		Extends: true,
		Term: func(k table.Key, m *wire.Message) (table.Key, table.Counts) {
			if len(m.GetUser()) == 0 {
				return nil, table.Counts{}
			}
			return append(k, m.GetUser()...), Usage{Bytes: int64(MessageCharge(m))}.counts()
		},
	}
)

func callerKey(k table.Key, c wire.CallerKey) table.Key { return append(k, byte(c.Kind)).Tail(c.Name) }

// Opener returns the user who has opened the session, or the address of an anonymous opener. It returns the zero key if
// the application has opened the session without naming a user.
func (s *Session) Opener() wire.CallerKey {
	if s.Identity == "" && len(s.Address) > 0 {
		return wire.CallerKey{Kind: wire.CallerAddress, Name: string(s.Address)}
	}
	return wire.UserKey(s.Identity)
}

// TokenKey returns the key of the API token that has opened the session, or the zero key.
func (s *Session) TokenKey() wire.CallerKey {
	if s.Token == "" {
		return wire.CallerKey{}
	}
	return wire.CallerKey{Kind: wire.CallerToken, Name: s.Token}
}

// openerUsage returns the part of the session for which nobody else pays.
func (s *Session) openerUsage() Usage {
	return Usage{
		Sessions:    one(s.Sponsor.IsZero()),
		Bytes:       int64(max(0, s.Bytes()-s.unreadBytes-s.paidBytes-s.paidPendingBytes)),
		OwnBytes:    int64(max(0, s.StoredBytes()-s.paidBytes-s.imposedBytes)),
		UnreadBytes: s.OpenerUnreadBytes(),
	}
}

// OpenerUnreadBytes returns what the session adds to its opener's Usage.UnreadBytes.
func (s *Session) OpenerUnreadBytes() int64 {
	return int64(s.unreadBytes - s.paidUnreadBytes + s.parked*wire.StreamRecordBytes)
}

// UsageOf returns what counts for a user, an anonymous address or an API token.
func (r *Reader) UsageOf(c wire.CallerKey) Usage {
	return usageFrom(usageOfOpener.Get(r, callerKey(table.NewKey(), c)))
}

// Allowance is a caller's quota with its usage. It is the zero value for a caller without a quota.
type Allowance struct {
	Quota *wire.Quota
	Usage
}

// Allowance returns the quota and the usage of a user, an anonymous address or an API token.
func (r *Reader) Allowance(c wire.CallerKey) Allowance {
	var quota *wire.Quota
	switch c.Kind {
	case wire.CallerUser:
		quota = r.cluster.GetIdentityQuota()
	case wire.CallerAddress:
		quota = r.cluster.GetAddressQuota()
	case wire.CallerToken:
		quota = r.APITokenByName(c.Name).GetQuota()
	}
	if quota == nil {
		return Allowance{}
	}
	return Allowance{quota, r.UsageOf(c)}
}

// OpenerAllowance returns the Allowance of a session's opener.
func (r *Reader) OpenerAllowance(s *Session) Allowance {
	if s.Identity == "" && r.cluster.GetAddressQuota() == nil { // saves each anonymous Write a copy of the address
		return Allowance{}
	}
	return r.Allowance(s.Opener())
}

// UserUsage is the Usage of the user with an identity.
type UserUsage struct {
	Identity string
	Usage
}

// Users returns up to limit users for whom anything counts in this cell, in the order of their identities, beginning
// behind the identity after.
func (r *Reader) Users(after string, limit int) (users []UserUsage) {
	for name, n := range usageOfOpener.Scan(r, table.Range{Prefix: table.Key{byte(wire.CallerUser)}, From: table.Key(after).Next()}) {
		if len(users) >= limit {
			break
		}
		users = append(users, UserUsage{string(name), usageFrom(n)})
	}
	return users
}

// UserSession is a session that counts for a user.
type UserSession struct {
	ID    string
	Bytes int64 // the user's part of the session
}

// SessionsOfUser returns up to limit sessions of this cell that count for a user, or are that user's logins. They are in the
// order of their ids, beginning behind the id after.
func (r *Reader) SessionsOfUser(identity, after string, limit int) (list []UserSession) {
	page := Page{After: after, Limit: limit}
	ids := r.paidSessions(identity, after, limit)
	ids = appendPage(ids, page, r, sessionsByIdentity, table.NewKey().Text(identity), anyID)
	ids = appendPage(ids, page, r, sessionsByUser, table.NewKey().Text(identity), anyID)
	for _, id := range page.firstOf(ids) {
		s := r.Header(id)
		bytes := s.openerUsage().Bytes
		if s.Identity != identity {
			p := r.findPayment(s, wire.UserKey(identity))
			bytes = int64(p.bytes + p.pending)
		}
		list = append(list, UserSession{id, bytes})
	}
	return list
}
