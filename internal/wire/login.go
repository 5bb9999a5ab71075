package wire

import (
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Limits of expulsions. They are part of the log format.
const (
	// ExpelMax bounds the users that one Write expels.
	ExpelMax = 1024
	// ExpelledMax bounds the expulsions that a session remembers. An answer that is older than these counts for no user.
	ExpelledMax = 64
)

// After returns the record that follows e when users are expelled. It does not modify e, which may be nil.
func (e *Expulsions) After(users []string) *Expulsions {
	if len(users) == 0 {
		return e
	}
	hashes := slices.Clone(e.GetUsers())
	for _, user := range users {
		hashes = append(hashes, xxhash.Sum64String(user))
	}
	return &Expulsions{Count: e.GetCount() + uint64(len(users)), Users: slices.Clone(hashes[max(0, len(hashes)-ExpelledMax):])}
}

// Counts reports whether the answer for a user still counts in a session with the given recovery and expulsions.
// These may be older than the answer. In doubt it reports false, which only makes the session's type answer again: so
// two users may have the same hash.
func (l *Login) Counts(user string, recovery uint32, e *Expulsions) bool {
	if l.GetPermission() == Permission_PERMISSION_UNSPECIFIED || l.GetRecovery() != recovery {
		return false
	}
	if l.GetExpulsions() >= e.GetCount() {
		return true
	}
	since, known := e.GetCount()-l.GetExpulsions(), uint64(len(e.GetUsers()))
	return since <= known && !slices.Contains(e.Users[known-since:], xxhash.Sum64String(user))
}
