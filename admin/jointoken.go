package admin

import (
	"context"
	"encoding/hex"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// How long a join token is valid by default, and at most.
const (
	JoinTokenLife    = time.Hour
	JoinTokenLifeMax = wire.JoinTokenLifeUSMax * time.Microsecond
)

// JoinTokenNodesMax is how many nodes may use one join token at most.
const JoinTokenNodesMax = wire.JoinTokenNodesMax

// JoinTokenRequest is the request of CreateJoinToken.
type JoinTokenRequest struct {
	Life  time.Duration // 0: JoinTokenLife
	Name  string        // of the only node that may use it; empty: any
	Nodes int           // how many nodes may use it, up to JoinTokenNodesMax; 0: one
	By    string
}

// JoinTokenInfo is a join token without its secret.
type JoinTokenInfo struct {
	ID string `json:"id"`
	// State is pending, used (by as many nodes as it admits), expired or revoked.
	State string `json:"state"`
	Name  string `json:"name"`    // of the only node that may use it; empty: any
	Node  string `json:"used_by"` // names of the nodes that used it, separated by commas
	Nodes int    `json:"nodes"`   // how many nodes may use it
	By    string `json:"by"`
	// At is when the token was created.
	At time.Time `json:"at"`
	// ExpiresInUS is in log time, which stands still while there is no leader.
	ExpiresInUS int64 `json:"expires_in_us"`
}

// JoinTokenReq is the request of MethodCreateJoinToken and MethodRevokeJoinToken. The token's
// secret is never sent, only its hash.
type JoinTokenReq struct {
	ID         []byte `json:"id"`
	SecretHash []byte `json:"secret_hash"`
	LifeUS     uint64 `json:"life_us"`
	Name       string `json:"name"`
	Nodes      uint32 `json:"nodes"` // 0: one
	By         string `json:"by"`
}

// JoinTokenResp is the response to a JoinTokenReq.
type JoinTokenResp struct {
	Cluster   []byte        `json:"cluster"`
	Authority []byte        `json:"authority"` // SHA-256 of the authority's certificate
	Token     JoinTokenInfo `json:"token"`
}

// CreateJoinToken creates a token with which new nodes obtain their certificates (see
// server.Enrol), and returns its text, which is a secret. Errors: BAD_REQUEST, NAME_IN_USE,
// TOO_MANY, NO_AUTHORITY if no node can issue certificates, and UNAVAILABLE if no reachable
// node can.
func (a *Client) CreateJoinToken(ctx context.Context, req JoinTokenRequest) (text string, info JoinTokenInfo, err error) {
	if req.Life == 0 {
		req.Life = JoinTokenLife
	}
	if req.Life < time.Second || req.Life > JoinTokenLifeMax {
		return "", info, wire.Errorf(wire.Code_BAD_REQUEST, "a join token lives from 1s to %v, not %v", JoinTokenLifeMax, req.Life)
	}
	if req.Nodes < 0 || req.Nodes > JoinTokenNodesMax || req.Nodes > 1 && req.Name != "" {
		return "", info, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"a join token admits 1 to %d nodes, and only one if it has a name",
			JoinTokenNodesMax,
		)
	}
	token := a.id.NewJoinToken()
	resp, err := call(ctx, a, MethodCreateJoinToken, JoinTokenReq{
		ID:         token.ID[:],
		SecretHash: token.SecretHash(),
		LifeUS:     uint64(req.Life.Microseconds()),
		Name:       req.Name,
		Nodes:      uint32(req.Nodes),
		By:         req.By,
	})
	if err != nil {
		return "", info, err
	}
	copy(token.Cluster[:], resp.Cluster)
	copy(token.Authority[:], resp.Authority) // this operator's certificate may be older than a lock-out
	return token.Text(), resp.Token, nil
}

// JoinTokens lists the pending tokens, and tokens that ended within the last day.
func (a *Client) JoinTokens(ctx context.Context) ([]JoinTokenInfo, error) {
	return call(ctx, a, MethodJoinTokens, struct{}{})
}

// RevokeJoinToken invalidates a token. Errors: TOKEN_USED, TOKEN_UNKNOWN.
func (a *Client) RevokeJoinToken(ctx context.Context, id string) (JoinTokenInfo, error) {
	raw, err := hex.DecodeString(id)
	if err != nil {
		return JoinTokenInfo{}, wire.Errorf(wire.Code_BAD_REQUEST, "invalid token id %q: `baton token list --kind join` lists them", id)
	}
	resp, err := call(ctx, a, MethodRevokeJoinToken, JoinTokenReq{ID: raw})
	return resp.Token, err
}
