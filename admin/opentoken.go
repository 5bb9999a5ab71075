package admin

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/pki"
)

// How long an open token is valid by default, and at most.
const (
	OpenTokenLife    = 10 * time.Minute
	OpenTokenLifeMax = pki.OpenTokenLifeMax
)

// OpenTokenRequest is the request of CreateOpenToken.
type OpenTokenRequest struct {
	// Session is the id of the session that the token opens. Empty: a random one, in a cell that is up.
	Session string `json:"session,omitempty"`
	// Identity is the name of the user that gets the token; see handlers.Identity.
	Identity string `json:"identity,omitempty"`
	// Permission is the most that the token's client may do: listen, call, close or internal.
	// Empty: the default of handlers.Identity. A token for listen or call cannot open the session.
	Permission string `json:"permission,omitempty"`
	// LifeUS is how long the token is valid, in microseconds. 0: OpenTokenLife.
	LifeUS int64 `json:"life_us,omitempty"`
}

// OpenToken lets a client open one session, once. Until it expires, it also gives its identity to
// clients that resume the session with a secret, or listen to it.
type OpenToken struct {
	Token       string `json:"token"` // a secret
	Session     string `json:"session"`
	Identity    string `json:"identity"`
	ExpiresInUS int64  `json:"expires_in_us"`
}

// CreateOpenToken returns a token with which one client may open one session. Give it to
// the client together with the session's id. The cluster stores nothing until the token is
// used. Errors: BAD_REQUEST, BAD_SESSION_ID.
func (a *Client) CreateOpenToken(ctx context.Context, req OpenTokenRequest) (OpenToken, error) {
	return call(ctx, a, MethodCreateOpenToken, req)
}
