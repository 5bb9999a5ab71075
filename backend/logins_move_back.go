package backend

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/api"
)

// Matches is the result of [Logins.Match].
type Matches struct {
	// Cluster is the cluster's id. Imported is when the site's last import began, or when it was reset.
	Cluster  string
	Imported time.Time
	// Users is the number of all logins of the site that have a user.
	Users int
	// Logins has an element for each hash. It is nil if no login has that cookie any more.
	Logins []*MatchedLogin
}

// MatchedLogin is a login that lives on under the cookie that a former store has.
type MatchedLogin struct {
	// User, Value and Fields are as in [Login].
	User   string
	Value  []byte
	Fields map[string][]byte
	// Left is how long the login lasts without a use. It is never 0.
	Left time.Duration
}

// Match finds the logins whose cookies have the given SHA-256, for a site that goes back to its former store. It fails unless it
// has a definite answer for each hash, and prolongs no login.
//
// It fails with [baton.CodeConditionFailed] unless the site has served since its last import, because the former store may be
// newer then.
func (l *Logins) Match(ctx context.Context, hashes [][32]byte) (m Matches, _ error) {
	for len(m.Logins) < len(hashes) {
		var body requestJSON
		for _, hash := range hashes[len(m.Logins):min(len(m.Logins)+importedLoginsMax, len(hashes))] {
			body.Hashes = append(body.Hashes, hash[:])
		}
		page, err := l.send(ctx, "match", "", &body)
		if err != nil {
			return Matches{}, err
		}
		if len(page.Logins) == 0 || len(page.Logins) > len(body.Hashes) {
			return Matches{}, api.Errorf(api.BadPayload, "the response does not fit the hashes that were sent")
		}
		m.Cluster, m.Imported, m.Users = page.Cluster, time.UnixMilli(page.ImportedMS), page.Count
		for _, r := range page.Logins {
			var login *MatchedLogin
			if r != nil {
				login = &MatchedLogin{User: r.User, Value: r.Value, Fields: r.Fields, Left: time.Duration(r.LeftMS) * time.Millisecond}
			}
			m.Logins = append(m.Logins, login)
		}
	}
	return m, nil
}

// Leave closes the site, once its former store is up to date. The site then serves nothing, and [Logins.Match] fails, until the
// next import.
func (l *Logins) Leave(ctx context.Context) error {
	_, err := l.send(ctx, "leave", "", &requestJSON{})
	return err
}
