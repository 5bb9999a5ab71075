package auth

import (
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/baton-cluster/baton/server"
)

// GeneratedIDs is the pattern in [JWT].Sessions, or in the claim baton_sessions, that matches the ids that client libraries
// generate. Such a session has no type, so no hook of the application can refuse its user.
const GeneratedIDs = "{generated}"

// generatedIDsLevel is the feature level from which a generated id needs a pattern, like any other id.
const generatedIDsLevel = 3

// openRule decides which session ids a token opens.
type openRule struct {
	patterns []string     // for all users
	log      *slog.Logger // may be nil
	warning  sync.Once
}

// check returns NOT_AUTHORISED if r opens a session, and neither the rule's patterns nor those of the user's token allow its id.
func (o *openRule) check(r server.AuthRequest, user string, ofToken []string) error {
	matches := func(pattern string) bool { return matchesPattern(pattern, user, r) }
	switch {
	case r.Resume, slices.ContainsFunc(o.patterns, matches), slices.ContainsFunc(ofToken, matches):
		return nil
	case !r.GeneratedID:
		return notAuthorised("the token does not let %q open the session %q: let the authorizeOpen of its type decide, by a login, "+
			"or name the id in the claim baton_sessions or in --auth-sessions", user, r.Session)
	case r.FeatureLevel == 0 || r.FeatureLevel >= generatedIDsLevel:
		return notAuthorised(
			"the token does not let %q open a session with a generated id: use the id of a session type that has authorizeOpen, "+
				"or add %s to the claim baton_sessions or to --auth-sessions",
			user,
			GeneratedIDs,
		)
	}
	if o.log != nil {
		o.warning.Do(func() {
			o.log.Warn(
				"users open sessions with generated ids, which will be refused after `baton upgrade finalize`: to allow them, add " + GeneratedIDs + " to --auth-sessions",
			)
		})
	}
	return nil
}

// matchesPattern reports whether a pattern matches the id that a user wants to open.
func matchesPattern(pattern, user string, r server.AuthRequest) bool {
	if pattern == GeneratedIDs {
		return r.GeneratedID
	}
	text, isPrefix := strings.CutSuffix(pattern, "*") // cut first, so that a * in the name is not a wildcard
	text = strings.ReplaceAll(text, "{sub}", user)
	return r.Session == text || isPrefix && strings.HasPrefix(r.Session, text)
}
