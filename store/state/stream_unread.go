package state

import (
	"cmp"
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// The messages in a stream's list count for the stream's reader, in Usage.UnreadBytes. Those for an anonymous reader count
// for the session's opener. They never refuse a Write: a reader who has too many loses streams instead (P9).

// unreadBytesMin is the least limit on a reader's unread bytes. It lets one stream reach the size at which its senders wait.
const unreadBytesMin = 2 * wire.StreamBacklogHigh

// findReader returns the value of collection.reader for a stream's list.
func (r *Reader) findReader(s *Session, list string) string {
	for _, kind := range [...]wire.TimerKind{wire.TimerKind_TIMER_KIND_STREAM, wire.TimerKind_TIMER_KIND_APP_STREAM} {
		for t := range timers.In(&s.Rows).Scan(r, table.Range{Prefix: table.NewKey().Uint(uint64(kind))}) {
			if reader := t.GetState().GetStream().GetIdentity(); reader != s.Identity && wire.StreamList(t.GetId().GetKey()) == list {
				return reader
			}
		}
	}
	return ""
}

// countUnread records that a stream's list grows by so many bytes.
func (tx *Tx) countUnread(s *Session, l *collection, grown int) {
	s.unreadBytes += grown
	if l.reader != "" {
		tx.pay(s, payment{payer: wire.UserKey(l.reader), unread: grown})
	}
}

// unreadOf returns the unread bytes of a stream's reader in all sessions, and their limit.
func (r *Reader) unreadOf(s *Session, reader string) (used, limit int64) {
	a := r.Allowance(cmp.Or(wire.UserKey(reader), s.Opener(), s.TokenKey()))
	if a.Quota.GetBytes() == 0 {
		return 0, math.MaxInt64
	}
	return a.UnreadBytes, max(int64(a.Quota.GetBytes()/4), unreadBytesMin)
}

// MayParkStream reports whether a session may keep a closed stream for its absent reader. Parked streams leave half of
// the reader's limit to the open ones.
func (r *Reader) MayParkStream(session, reader string) bool {
	s := r.Header(session)
	if s == nil {
		return false
	}
	used, limit := r.unreadOf(s, reader)
	return used <= limit/2
}

// SlowStreams returns the names of the lists of a session that must go, because the reader of the given list has too
// many unread bytes: that reader's largest. A small excess spares the small lists, because its cause is likely to be in
// another session. before is OpenerUnreadBytes from before the present command, which the opener's Usage still has.
func (r *Reader) SlowStreams(s *Session, list string, before int64) (names []string) {
	i, ok := s.findCollection(list)
	if !ok {
		return nil
	}
	reader := s.collections[i].reader
	used, limit := r.unreadOf(s, reader)
	if reader == "" {
		used += s.OpenerUnreadBytes() - before
	}
	if used <= limit {
		return nil
	}
	lists := slices.DeleteFunc(
		slices.Clone(s.collections),
		func(l collection) bool { return !wire.IsStreamList(l.name) || l.reader != reader },
	)
	slices.SortStableFunc(lists, func(a, b collection) int { return cmp.Compare(b.items.Bytes(), a.items.Bytes()) })
	excess := int(used - limit)
	for _, l := range lists {
		if excess > 0 && max(excess, l.items.Bytes()) >= wire.StreamShedBytesMin {
			names = append(names, l.name)
			excess -= l.items.Bytes()
		}
	}
	return names
}
