package keyring

import (
	"context"
	"encoding/hex"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/store"
)

// CreateJoinToken is the leader's.
func (k *Keyring) CreateJoinToken(ctx context.Context, req admin.JoinTokenReq) (admin.JoinTokenResp, error) {
	if req.Name != "" {
		if err := pki.CheckRequest(req.Name, ""); err != nil {
			return admin.JoinTokenResp{}, err
		}
		if w, err := k.cfg.Roster.Find(req.Name); err == nil && w.GetState() != wire.WorkerState_WORKER_STATE_FENCED {
			return admin.JoinTokenResp{}, wire.Errorf(wire.Code_NAME_IN_USE, "there is a node %s: choose another name", req.Name)
		}
	}
	if locals, silent := k.gatherStates(ctx); !anySigns(locals) {
		return admin.JoinTokenResp{}, errNoAuthority(silent)
	}
	return k.tokenCommand(ctx, req.ID, &wire.Command{Kind: &wire.Command_MakeJoinToken{MakeJoinToken: &wire.MakeJoinToken{
		Id: req.ID, SecretHash: req.SecretHash, LifeUs: req.LifeUS, Name: req.Name, By: req.By,
	}}})
}

func anySigns(locals map[string]keyState) bool {
	for _, l := range locals {
		if l.CanSign {
			return true
		}
	}
	return false
}

// errNoAuthority: none of the nodes that answer can issue a certificate. One of the silent
// ones may be able to, so the last word is spoken when there are none.
func errNoAuthority(silent []string) error {
	const mend = "put ca.key into the --pki directory of one node, finish `baton pki replace` if it has begun, or issue the certificate with `baton pki issue`"
	if len(silent) > 0 {
		return wire.Errorf(wire.Code_UNAVAILABLE, "no node that answers has the authority's key, and %s do not answer: ask again when they do, or "+mend, strings.Join(silent, ", "))
	}
	return wire.Errorf(wire.Code_NO_AUTHORITY, "no node has the authority's key: "+mend)
}

// RevokeJoinToken is the leader's.
func (k *Keyring) RevokeJoinToken(ctx context.Context, req admin.JoinTokenReq) (admin.JoinTokenResp, error) {
	return k.tokenCommand(ctx, req.ID, &wire.Command{Kind: &wire.Command_RevokeJoinToken{RevokeJoinToken: &wire.RevokeJoinToken{Id: req.ID}}})
}

// tokenCommand commits c and returns the token as it is then.
func (k *Keyring) tokenCommand(ctx context.Context, id []byte, c *wire.Command) (admin.JoinTokenResp, error) {
	res, err := k.cfg.Log.ProposeWait(ctx, c)
	if err != nil {
		return admin.JoinTokenResp{}, err
	}
	if code := res[0].GetCode(); code != wire.Code_OK {
		return admin.JoinTokenResp{}, tokenError(code)
	}
	if err := k.applied(ctx); err != nil {
		return admin.JoinTokenResp{}, err
	}
	for _, t := range k.JoinTokens() {
		if t.ID == hex.EncodeToString(id) {
			return admin.JoinTokenResp{Cluster: k.cfg.ClusterID(), Token: t}, nil
		}
	}
	return admin.JoinTokenResp{}, wire.Errorf(wire.Code_TOKEN_UNKNOWN, "the token has come and gone")
}

// JoinTokens is what is applied here.
func (k *Keyring) JoinTokens() []admin.JoinTokenInfo {
	out := []admin.JoinTokenInfo{}
	now := k.cfg.Log.LogTimeUS()
	var rows []*wire.JoinToken
	k.cfg.View(func(st *store.Store) { rows = st.JoinTokens() })
	for _, t := range rows {
		info := admin.JoinTokenInfo{
			ID: hex.EncodeToString(t.GetId()), State: "pending", Name: t.GetName(), Node: t.GetUsedBy(), By: t.GetBy(),
			At: time.UnixMicro(t.GetWallUs()).UTC(), ExpiresInUS: int64(t.GetExpiresUs() - min(now, t.GetExpiresUs())),
		}
		switch {
		case t.GetRevoked():
			info.State = "revoked"
		case t.GetUsedUs() != 0:
			info.State = "used"
		case info.ExpiresInUS == 0:
			info.State = "expired"
		}
		out = append(out, info)
	}
	return out
}

// tokenError says what to do about a refusal by the log.
func tokenError(code wire.Code) error {
	what := map[wire.Code]string{
		wire.Code_TOKEN_UNKNOWN:    "the cluster knows no such join token: it was forged, or ended more than a day ago; make another with `baton join-token create`",
		wire.Code_TOKEN_USED:       "the join token was used already, and is good for one node: make another with `baton join-token create`",
		wire.Code_TOKEN_EXPIRED:    "the join token's time is over: make another with `baton join-token create`",
		wire.Code_TOKEN_REVOKED:    "the join token was revoked: make another with `baton join-token create`",
		wire.Code_TOKEN_WRONG_NAME: "the join token is for a node of another name: give the node that name, or make another token",
		wire.Code_NAME_IN_USE:      "a node of that name exists, or has just joined with a token: choose another --name",
		wire.Code_TOO_MANY:         "too many join tokens are on record: they are forgotten a day after their end",
		wire.Code_BAD_REQUEST:      "the request cannot be used",
	}
	return wire.Errorf(code, "%s", what[code])
}
