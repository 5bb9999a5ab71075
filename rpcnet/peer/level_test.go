package peer

import (
	"context"
	"encoding/json"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestOlderNodeGetsNoOptionThatItWouldDrop(t *testing.T) {
	const closeSession, setLimits = "admin.forward/v1/sessions/close", "admin.forward/v1/limits/set"
	for _, c := range []struct {
		method, request string
		isNew           bool
	}{
		{closeSession, `{"request": {"id": "cart"}}`, false},
		{closeSession, `{"request": {"id": "cart", "dry_run": true}}`, true},
		{setLimits, `{"request": {"tuning": {"spread": false}, "access": {"auth": "anyone"}}}`, false},
		{setLimits, `{"request": {"tuning": {"hurry": false}}}`, true},
		{"node.leave", `{"id": "cart"}`, true},
		{"contact.ping", `{"hint": 1}`, false},
	} {
		for _, level := range []uint32{unnamedLevel, wire.FeatureLevel} {
			p := newPeerPair(t, func(server, _ *Config) { server.level = level })
			var hasRun atomic.Bool
			m := Method[json.RawMessage, bool]{Name: c.method, ServedBy: AnyNode}
			m.Register(p.services, func(context.Context, json.RawMessage) (bool, error) { return hasRun.Swap(true), nil })
			_, err := m.Call(t.Context(), p.client, p.addr, json.RawMessage(c.request))
			isRefused := wire.CodeOf(err) == wire.Code_UPGRADE_NOT_FINAL && WasNeverSent(err)
			if want := c.isNew && level == unnamedLevel; isRefused != want || hasRun.Load() == want {
				t.Errorf("%s to level %d: %v; it has run: %v", c.request, level, err, hasRun.Load())
			}
		}
	}
}

func TestOlderNodeGetsNoValueThatItWouldMisread(t *testing.T) {
	p := newPeerPair(t, func(server, _ *Config) { server.level = unnamedLevel })
	m := Method[*wire.KeyWrite, bool]{Name: "keys", ServedBy: AnyNode}
	m.Register(p.services, func(context.Context, *wire.KeyWrite) (bool, error) { return true, nil })
	for flags, want := range map[uint32]wire.Code{1: wire.Code_OK, 1 << 20: wire.Code_UPGRADE_NOT_FINAL} {
		_, err := m.Call(
			t.Context(),
			p.client,
			p.addr,
			&wire.KeyWrite{Ops: []*wire.KeyOp{{Kind: wire.KeyOpKind_KEY_OP_KIND_SET, Flags: flags}}},
		)
		wantCode(t, err, want)
	}
}

func TestUnknownOptionIsRefused(t *testing.T) {
	p := newPeerPair(t, nil)
	type request struct{ ID string }
	served := Method[request, bool]{Name: "close", ServedBy: AnyNode, HasOptions: true}
	served.Register(p.services, func(context.Context, request) (bool, error) { return true, nil })
	sent := Method[json.RawMessage, bool]{Name: served.Name, ServedBy: served.ServedBy}
	for body, want := range map[string]wire.Code{`{"ID": "a"}`: wire.Code_OK, `{"ID": "a", "DryRun": true}`: wire.Code_BAD_REQUEST} {
		_, err := sent.Call(t.Context(), p.client, p.addr, json.RawMessage(body))
		wantCode(t, err, want)
	}
}

func TestOlderCallerGetsOlderCodes(t *testing.T) {
	const newCode wire.Code = 990
	wire.OlderCodes[newCode] = wire.Code_RETRY
	t.Cleanup(func() { delete(wire.OlderCodes, newCode) })
	for level, want := range map[uint32]wire.Code{unnamedLevel: wire.Code_RETRY, wire.FeatureLevel: newCode} {
		p := newPeerPair(t, func(_, client *Config) { client.level = level })
		m := Method[bool, *wire.UnownedResp]{Name: "busy", ServedBy: AnyNode}
		m.Register(p.services, func(_ context.Context, fails bool) (*wire.UnownedResp, error) {
			if fails {
				return nil, wire.Errorf(newCode, "busy")
			}
			return &wire.UnownedResp{Reply: &wire.Reply{Code: newCode}}, nil
		})
		_, err := m.Call(t.Context(), p.client, p.addr, true)
		wantCode(t, err, want)
		if resp, err := m.Call(t.Context(), p.client, p.addr, false); resp.GetReply().GetCode() != want {
			t.Errorf("a caller of level %d gets %v, %v", level, resp, err)
		}
	}
}
