package admin

import (
	"context"
	"time"
)

// ClientFilter selects clients. An empty field matches all.
type ClientFilter struct {
	Session  string `json:"session,omitempty"`
	Identity string `json:"identity,omitempty"`
	Client   string `json:"client,omitempty"` // as in ClientInfo
	Limit    int    `json:"limit,omitempty"`  // 0: 1000; at most ClientsListMax
}

// ClientsListMax bounds one list of clients, which must fit a frame between nodes.
const ClientsListMax = 20_000

// ViaAttachment is the ClientInfo.Via of a member or a listener.
const ViaAttachment = "attachment"

// ClientInfo describes a caller.
type ClientInfo struct {
	Session  string `json:"session"`         // empty for an app or a viewer of the dashboard
	Client   string `json:"client"`          // the client instance of an attachment, in hexadecimal
	Identity string `json:"identity"`        // empty: the caller is anonymous, or has a token
	Token    string `json:"token,omitempty"` // the name of its API token
	// Via is ViaAttachment, http, app or dashboard.
	Via string `json:"via"`
	// Address is the IP address of a caller that has no token. For IPv6, it is only the address's prefix.
	Address string `json:"address,omitempty"`
	// Permission is listen for a listener, and otherwise call, close or internal. It is empty if Session is.
	Permission string    `json:"permission"`
	Node       string    `json:"node"`             // the owner of an attachment's session, or the node that the caller uses
	Expires    time.Time `json:"expires,omitzero"` // when the client must present credentials again
	// IdleUS is the time since the caller's last request. It is 0 while the caller has a stream or a connection.
	IdleUS int64 `json:"idle_us,omitempty"`
}

// ClientList is a list of clients, ordered by session, identity and client.
type ClientList struct {
	Clients []ClientInfo `json:"clients"`
	// Total counts the selected clients, including clients beyond the limit.
	Total int `json:"total"`
	// Unreachable names the nodes whose clients are missing.
	Unreachable []string `json:"unreachable,omitempty"`
}

// DisconnectRequest selects the clients whose access is revoked:
//
//	Identity           all its clients, in all sessions
//	Identity, Session  its clients in that session, and in later sessions of that id
//	Session            all clients of the session, anonymous ones included
//	Session, Client    as Identity and Session, with the identity of that client
//
// An anonymous Client has no credentials of its own. It is disconnected, but can return with
// the session's secret; see ReplaceSecret.
type DisconnectRequest struct {
	Session  string `json:"session,omitempty"`
	Identity string `json:"identity,omitempty"`
	Client   string `json:"client,omitempty"`
	// Site names the site whose logins of Identity end. It is needed only if several sites have logins of that name.
	Site string `json:"site,omitempty"`
	// LifeUS is how long the revocation is kept, in microseconds. 0: until it is lifted. It need
	// not outlast the clients' credentials.
	LifeUS int64 `json:"life_us,omitempty"`
	// IssuedUS, if set, repeats a revocation of Identity in all sessions that was made at this Unix time in microseconds. It covers
	// only the credentials that were issued up to then, and ends no login.
	IssuedUS int64  `json:"issued_us,omitempty"`
	By       string `json:"by,omitempty"`
}

// Disconnected is the result of Disconnect.
type Disconnected struct {
	Clients int  `json:"clients"` // how many were connected
	Revoked bool `json:"revoked"` // false for a single anonymous client
	// Logins is how many logins of the user have ended, and Site is their site. Only a request without a session ends logins.
	Logins int    `json:"logins"`
	Site   string `json:"site,omitempty"`
	// Unreachable names the nodes that did not confirm, and such cells as "cell NAME". They act when they apply the
	// revocation, or lose their sessions.
	Unreachable []string `json:"unreachable,omitempty"`
}

// RevocationKey names a revocation. An empty field stands for all sessions, or all identities.
type RevocationKey struct {
	Session  string `json:"session"`
	Identity string `json:"identity"`
}

// Revocation is the record of a Disconnect.
type Revocation struct {
	RevocationKey
	At       time.Time `json:"at"`                   // credentials issued up to this time are refused
	EndsInUS int64     `json:"ends_in_us,omitempty"` // 0: it lasts until it is lifted
	By       string    `json:"by"`
}

// RevocationsPage is the most revocations that one call of Revocations returns.
const RevocationsPage = 1000

// ReplaceSecretRequest is the request of ReplaceSecret.
type ReplaceSecretRequest struct {
	Session string `json:"session"`
	Secret  []byte `json:"secret,omitempty"` // 32 bytes; empty: a random one
	By      string `json:"by,omitempty"`
}

// ReplacedSecret is the result of ReplaceSecret.
type ReplacedSecret struct {
	Secret      []byte   `json:"secret"`
	Unreachable []string `json:"unreachable,omitempty"` // as in Disconnected
}

// Clients lists the attached clients and listeners that f selects.
func (a *Client) Clients(ctx context.Context, f ClientFilter) (ClientList, error) {
	return call(ctx, a, MethodClients, f)
}

// Disconnect ends the connections of the clients that req selects, and revokes their credentials:
// from then on the cluster refuses credentials that were issued earlier, with REVOKED.
//
// Errors: BAD_REQUEST; NOT_ATTACHED if there is no such client; the errors of a missing session, unless
// an identity is given; TOO_MANY if the cluster has 262,144 revocations.
func (a *Client) Disconnect(ctx context.Context, req DisconnectRequest) (Disconnected, error) {
	return call(ctx, a, MethodDisconnect, req)
}

// ReplaceSecret gives a session a new secret, and returns it. All its clients end with BAD_SECRET,
// and all tickets and narrowed secrets become invalid. Errors: BAD_SECRET, the errors for a missing
// session, and CHANGE_MISMATCH if another replacement came first.
func (a *Client) ReplaceSecret(ctx context.Context, req ReplaceSecretRequest) (ReplacedSecret, error) {
	return call(ctx, a, MethodReplaceSecret, req)
}

// Revocations returns a page of up to RevocationsPage revocations, ordered by
// session and identity, starting after the given key. The zero key selects the
// first page.
func (a *Client) Revocations(ctx context.Context, after RevocationKey) ([]Revocation, error) {
	return call(ctx, a, MethodRevocations, after)
}

// LiftRevocation removes a revocation, so that the credentials which it covered are accepted
// again. It reports whether the revocation existed.
func (a *Client) LiftRevocation(ctx context.Context, key RevocationKey) (bool, error) {
	return call(ctx, a, MethodLiftRevocation, key)
}
