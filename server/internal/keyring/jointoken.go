package keyring

import (
	"context"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/internal/trust"
	"github.com/baton-cluster/baton/store/state"
)

// CreateJoinToken records a join token by the hash of its secret. It fails unless some node
// can issue certificates. It runs on the first cell's leader.
func (k *Keyring) CreateJoinToken(ctx context.Context, req admin.JoinTokenReq) (admin.JoinTokenResp, error) {
	states, unreachable := k.gatherStates(ctx)
	if req.Name != "" {
		if err := pki.CheckRequest(req.Name, ""); err != nil {
			return admin.JoinTokenResp{}, err
		}
		if !slices.Contains(unreachable, req.Name) && slices.ContainsFunc(k.cfg.Roster.ClusterWorkers(), func(w *wire.WorkerRow) bool {
			return (w.GetName() == req.Name || w.GetId() == req.Name) && w.GetState() != wire.WorkerState_WORKER_STATE_FENCED
		}) {
			return admin.JoinTokenResp{}, wire.Errorf(
				wire.Code_NAME_IN_USE,
				"node %s is running: stop it first to replace it, or choose another name",
				req.Name,
			)
		}
	}
	if !anyCanSign(states) {
		return admin.JoinTokenResp{}, errNoAuthority(unreachable)
	}
	return k.commitToken(ctx, req.ID, &wire.Command{Kind: &wire.Command_MakeJoinToken{MakeJoinToken: &wire.MakeJoinToken{
		Id: req.ID, SecretHash: req.SecretHash, LifeUs: req.LifeUS, Name: req.Name, Nodes: max(req.Nodes, 1), By: req.By,
		Maker: trust.CallerOf(ctx).Maker(),
	}}})
}

func anyCanSign(states map[string]keyState) bool {
	for _, l := range states {
		if l.CanSign {
			return true
		}
	}
	return false
}

// errNoAuthority is the error when no reachable node can issue a certificate. It is retryable
// if some nodes are unreachable, because one of them may have the authority's key.
func errNoAuthority(unreachable []string) error {
	const remedy = "put ca.key into the --pki directory of one node, finish `baton pki replace` if it has begun, or issue the certificate with `baton pki issue`"
	if len(unreachable) > 0 {
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"no reachable node has the authority's key, and %s cannot be reached: retry later, or "+remedy,
			strings.Join(unreachable, ", "),
		)
	}
	return wire.Errorf(wire.Code_NO_AUTHORITY, "no node has the authority's key: "+remedy)
}

// RevokeJoinToken invalidates a join token. It runs on the first cell's leader.
func (k *Keyring) RevokeJoinToken(ctx context.Context, req admin.JoinTokenReq) (admin.JoinTokenResp, error) {
	return k.commitToken(
		ctx,
		req.ID,
		&wire.Command{Kind: &wire.Command_RevokeJoinToken{RevokeJoinToken: &wire.RevokeJoinToken{Id: req.ID}}},
	)
}

// commitToken commits c, and returns the resulting state of the token with the given id.
func (k *Keyring) commitToken(ctx context.Context, id []byte, c *wire.Command) (admin.JoinTokenResp, error) {
	res, err := k.cfg.Log.ProposeWait(ctx, c)
	if err != nil {
		return admin.JoinTokenResp{}, err
	}
	if code := res[0].GetCode(); code != wire.Code_OK {
		return admin.JoinTokenResp{}, tokenError(code)
	}
	if err := k.awaitApplied(ctx); err != nil {
		return admin.JoinTokenResp{}, err
	}
	for _, t := range k.JoinTokens() {
		if t.ID == hex.EncodeToString(id) {
			return admin.JoinTokenResp{Cluster: k.cfg.ClusterID(), Authority: k.cfg.Identity.Fingerprint(), Token: t}, nil
		}
	}
	return admin.JoinTokenResp{}, wire.Errorf(wire.Code_TOKEN_UNKNOWN, "the token is no longer on record")
}

// JoinTokens lists the join tokens that this node has applied.
func (k *Keyring) JoinTokens() []admin.JoinTokenInfo {
	out := []admin.JoinTokenInfo{}
	now := k.cfg.Log.LogTimeUS()
	var rows []*wire.JoinToken
	k.cfg.View(func(st *state.Reader) { rows = st.JoinTokens() })
	for _, t := range rows {
		var usedBy []string
		for _, u := range t.GetUses() {
			usedBy = append(usedBy, u.GetName())
		}
		info := admin.JoinTokenInfo{
			ID: hex.EncodeToString(
				t.GetId(),
			),
			State:       "pending",
			Name:        t.GetName(),
			Node:        strings.Join(usedBy, ","),
			Nodes:       int(t.GetNodes()),
			By:          t.GetBy(),
			At:          time.UnixMicro(t.GetWallUs()).UTC(),
			ExpiresInUS: int64(t.GetExpiresUs() - min(now, t.GetExpiresUs())),
		}
		switch {
		case t.GetRevoked():
			info.State = "revoked"
		case len(usedBy) == info.Nodes:
			info.State = "used"
		case info.ExpiresInUS == 0:
			info.State = "expired"
		}
		out = append(out, info)
	}
	return out
}

// tokenError adds advice for the operator to the code with which the log rejected a token.
func tokenError(code wire.Code) error {
	advice := map[wire.Code]string{
		wire.Code_TOKEN_UNKNOWN:    "the cluster knows no such join token: it was forged, is older than a lock-out, or ended more than a day ago; make another with `baton token create --role join`",
		wire.Code_TOKEN_USED:       "the join token was used already by as many nodes as it admits: make another with `baton token create --role join`",
		wire.Code_TOKEN_EXPIRED:    "the join token has expired: make another with `baton token create --role join`",
		wire.Code_TOKEN_REVOKED:    "the join token was revoked: make another with `baton token create --role join`",
		wire.Code_TOKEN_WRONG_NAME: "the join token is for a node of another name: give the node that name, or make another token",
		wire.Code_NAME_IN_USE:      "a node of that name is running, or has used this token: choose another --name; to replace that node, stop it and make another token",
		wire.Code_TOO_MANY:         "too many join tokens are on record: they are forgotten a day after their end",
		wire.Code_RETRY:            "a lock-out is in progress: retry",
		wire.Code_BAD_REQUEST:      "invalid request",
	}
	return wire.Errorf(code, "%s", advice[code])
}
