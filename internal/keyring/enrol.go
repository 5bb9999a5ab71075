package keyring

import (
	"context"

	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
)

// ServeEnrol answers a node that has no certificate: by itself if it has the
// authority's key, else a node that has.
func (k *Keyring) ServeEnrol(ctx context.Context, req *wire.EnrolReq) (*wire.EnrolResp, error) {
	if !k.cfg.Ready() {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the node is starting and has not found its cluster yet: ask again")
	}
	if pki.CanSign(k.cfg.PKI) {
		return k.enrol(ctx, req)
	}
	var silent []string
	for _, w := range k.cfg.Roster.Workers() {
		if w.GetId() == k.cfg.Roster.Self {
			continue
		}
		resp := &wire.EnrolResp{}
		err := peer.Invoke(ctx, k.cfg.Roster.Peers, w.GetEndpoint().MgmtAddr(), callEnrol, req, resp)
		switch code := wire.CodeOf(err); {
		case code == wire.Code_NO_AUTHORITY || code == wire.Code_UNKNOWN_METHOD:
		case code == wire.Code_UNAVAILABLE || peer.Unsent(err): // something else may be at its address now
			silent = append(silent, w.GetName())
		default:
			return resp, err
		}
	}
	return nil, errNoAuthority(silent)
}

// enrol consumes the token in the log and then signs. If this node dies in between, the
// joining node asks again, for the same key: that is the same use. The node that signs
// checks the token itself, because not every node of the cluster may use the
// authority's key.
func (k *Keyring) enrol(ctx context.Context, req *wire.EnrolReq) (*wire.EnrolResp, error) {
	if !pki.CanSign(k.cfg.PKI) {
		return nil, errNoAuthority(nil)
	}
	if string(req.GetClusterId()) != string(k.cfg.ClusterID()) {
		return nil, wire.Errorf(wire.Code_TOKEN_WRONG_CLUSTER, "the join token is of another cluster of the same authority: make one here with `baton join-token create`")
	}
	if err := pki.CheckRequest(req.GetName(), req.GetHost()); err != nil {
		return nil, err
	}
	key, err := pki.RequestKey(req.GetRequest())
	if err != nil {
		return nil, err
	}
	res, err := k.cfg.Log.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_UseJoinToken{UseJoinToken: &wire.UseJoinToken{
		Id: req.GetToken(), SecretHash: pki.SecretHash(req.GetSecret()), Name: req.GetName(), KeyHash: key,
	}}})
	if err != nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the log does not answer, so the token may have been used or not: retry (%v)", err)
	}
	if code := res[0].GetCode(); code != wire.Code_OK {
		k.cfg.Logger.Warn("a node was refused to join", "name", req.GetName(), "host", req.GetHost(), "code", code.Label())
		return nil, tokenError(code)
	}
	cert, err := pki.Sign(k.cfg.PKI, req.GetName(), req.GetHost(), req.GetRequest())
	if err != nil {
		return nil, err
	}
	k.cfg.Logger.Info("a node got its certificate by a join token", "name", req.GetName(), "host", req.GetHost(), "again", res[0].GetDuplicate())
	return &wire.EnrolResp{Certificate: cert, ClusterKey: k.cfg.Identity.Secret()}, nil
}
