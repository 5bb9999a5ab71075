package keyring

import (
	"context"
	"slices"

	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// ServeEnrol issues a certificate to a new node that presents a join token. If this node lacks
// the authority's key, it forwards the request to a node that has it.
func (k *Keyring) ServeEnrol(ctx context.Context, req *wire.EnrolReq) (*wire.EnrolResp, error) {
	if !k.cfg.Ready() {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the node is starting and has not found its cluster yet: retry")
	}
	if pki.CanSign(k.cfg.PKI) {
		return k.enrol(ctx, req)
	}
	var unreachable []string
	for _, w := range k.cfg.Roster.ClusterWorkers() {
		if w.GetId() == k.cfg.Roster.Self {
			continue
		}
		resp, err := callEnrol.Call(ctx, k.cfg.Roster.Peers, w.GetEndpoint().MgmtAddr(), req)
		switch code := wire.CodeOf(err); {
		case code == wire.Code_NO_AUTHORITY || code == wire.Code_UNKNOWN_METHOD:
		case code == wire.Code_UNAVAILABLE || peer.WasNeverSent(err): // another program may have its address now
			unreachable = append(unreachable, w.GetName())
		default:
			return resp, err
		}
	}
	return nil, errNoAuthority(unreachable)
}

// enrol consumes the token in the first cell's log, and then signs the certificate. If this node dies in
// between, the new node retries with the same key, which counts as the same use. The signing
// node checks the token itself, because not every node is trusted with the authority's key.
func (k *Keyring) enrol(ctx context.Context, req *wire.EnrolReq) (*wire.EnrolResp, error) {
	if !pki.CanSign(k.cfg.PKI) {
		return nil, errNoAuthority(nil)
	}
	if string(req.GetClusterId()) != string(k.cfg.ClusterID()) {
		return nil, wire.Errorf(
			wire.Code_TOKEN_WRONG_CLUSTER,
			"the join token is of another cluster of the same authority: make one here with `baton token create --role join`",
		)
	}
	if err := pki.CheckRequest(req.GetName(), req.GetHost()); err != nil {
		return nil, err
	}
	key, err := pki.RequestKey(req.GetRequest())
	if err != nil {
		return nil, err
	}
	authority := k.cfg.Identity.Authority()
	res, err := k.cfg.Cells.Propose(ctx, wire.FirstCell, &wire.Command{Kind: &wire.Command_UseJoinToken{UseJoinToken: &wire.UseJoinToken{
		Id: req.GetToken(), SecretHash: pki.SecretHash(req.GetSecret()), Name: req.GetName(), KeyHash: key,
	}}})
	if err != nil {
		return nil, wire.Errorf(
			wire.Code_UNAVAILABLE,
			"the log is unavailable, so the token may or may not have been used: retry (%v)",
			err,
		)
	}
	if res[0].GetCode() == wire.Code_NAME_IN_USE {
		if _, unreachable := k.gatherStates(ctx); slices.Contains(unreachable, req.GetName()) || k.wasJustRemoved(req.GetName()) {
			return nil, wire.Errorf(
				wire.Code_UNAVAILABLE,
				"the former node %s does not respond, and its name is free once it is fenced: retry",
				req.GetName(),
			)
		}
	}
	if code := res[0].GetCode(); code != wire.Code_OK {
		k.cfg.Logger.Warn("a node was refused to join", "name", req.GetName(), "host", req.GetHost(), "code", code.Label())
		return nil, tokenError(code)
	}
	resp, err := k.issueFiles(req, authority)
	if err != nil {
		return nil, err
	}
	if err := k.cfg.Trust.RecordEnrolment(ctx, resp.GetCertificate(), req.GetToken()); err != nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the new machine cannot be recorded: retry (%v)", err)
	}
	k.cfg.Logger.Info(
		"a node got its certificate by a join token",
		"name", req.GetName(),
		"host", req.GetHost(),
		"again", res[0].GetDuplicate(),
	)
	return resp, nil
}

// wasJustRemoved reports whether the only workers with a name belong to nodes that were removed, as by a lock-out.
func (k *Keyring) wasJustRemoved(name string) (yes bool) {
	hasName := func(w *wire.WorkerRow) bool { return w.GetName() == name }
	k.cfg.View(func(st *state.Reader) { yes = slices.ContainsFunc(st.Workers(), hasName) })
	return yes && !slices.ContainsFunc(k.cfg.Roster.ClusterWorkers(), hasName)
}

// issueFiles returns the certificate and the secrets for a new node. authority is the one that this node had before the
// token was checked: a token from before a lock-out must not obtain the keys from after it.
func (k *Keyring) issueFiles(req *wire.EnrolReq, authority string) (*wire.EnrolResp, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.cfg.Identity.Authority() != authority {
		return nil, tokenError(wire.Code_RETRY)
	}
	cert, err := pki.Sign(k.cfg.PKI, req.GetName(), req.GetHost(), req.GetRequest())
	if err != nil {
		return nil, err
	}
	authorityKey, err := pki.SharedKey(k.cfg.PKI)
	if err != nil {
		return nil, err
	}
	return &wire.EnrolResp{
		Certificate:  cert,
		ClusterKey:   k.cfg.Identity.Secret(),
		AuthorityKey: authorityKey,
		Succession:   k.cfg.Identity.Succession(),
	}, nil
}
