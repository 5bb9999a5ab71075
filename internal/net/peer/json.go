package peer

import (
	"context"
	"encoding/json"

	"github.com/baton-cluster/baton/internal/wire"
)

// JSONMethod is the name of a call between nodes whose request and response are JSON.
type JSONMethod[Req, Resp any] string

// Call sends req to the node at addr. It returns the errors of [Peers.Call].
func (m JSONMethod[Req, Resp]) Call(ctx context.Context, p *Peers, addr string, req Req) (resp Resp, err error) {
	body, err := json.Marshal(req)
	if err != nil {
		return resp, wire.Errorf(wire.Code_BAD_REQUEST, "cannot encode the request to %q: %v", m, err)
	}
	if body, err = p.Call(ctx, addr, string(m), body); err != nil {
		return resp, err
	}
	if err := json.Unmarshal(body, &resp); err != nil {
		return resp, wire.Errorf(wire.Code_INTERNAL, "cannot decode the response of %q from %s: %v", m, addr, err)
	}
	return resp, nil
}

// Register makes fn the handler of the method in s.
func (m JSONMethod[Req, Resp]) Register(s *Services, fn func(context.Context, Req) (Resp, error)) {
	RegisterRaw(s, string(m), func(ctx context.Context, _ Caller, body []byte) ([]byte, error) {
		var req Req
		if err := json.Unmarshal(body, &req); err != nil {
			return nil, wire.Errorf(wire.Code_BAD_REQUEST, "cannot decode the request to %q: %v", m, err)
		}
		resp, err := fn(ctx, req)
		if err != nil {
			return nil, err
		}
		return json.Marshal(resp)
	})
}
