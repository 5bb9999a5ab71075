package peer

import (
	"context"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestCallOfTheNodeItselfIsAFunctionCall(t *testing.T) {
	p := newPeerPair(t, nil) // its server cannot dial
	same := Method[*int, *int]{Name: "same", ServedBy: AnyNode}
	same.Register(p.services, func(_ context.Context, n *int) (*int, error) { return n, nil })
	req := new(7)
	if resp, err := same.CallWorker(t.Context(), p.server, &wire.WorkerRow{Id: "id1"}, req); resp != req {
		t.Errorf("the call of the node itself returned %v, %v", resp, err)
	}
	if resp, err := same.Call(t.Context(), p.client, p.addr, req); err != nil || *resp != 7 {
		t.Errorf("the call of another node returned %v, %v", resp, err)
	}
}

func TestFullLaneDelaysNoOther(t *testing.T) {
	p := newPeerPair(t, func(server, _ *Config) { server.CallsMax = 1 })
	slow, entered := Method[int, int]{Name: "slow", ServedBy: AnyNode, Lane: SessionLane}, make(chan struct{})
	slow.Register(p.services, func(ctx context.Context, _ int) (int, error) {
		entered <- struct{}{}
		<-ctx.Done()
		return 0, nil
	})
	for range 3 {
		go func() { _, _ = slow.Call(t.Context(), p.client, p.addr, 0) }()
		<-entered
	}
	_, err := p.client.callRaw(t.Context(), route{addr: p.addr}, "echo", nil)
	wantCode(t, err, wire.Code_OK)
}

func TestCallToACellIsChecked(t *testing.T) {
	p := newPeerPair(t, nil)
	m := Method[int, int]{Name: "double", ServedBy: LeaderOfCell}
	m.Register(p.services, func(_ context.Context, n int) (int, error) { return 2 * n, nil })
	_, err := m.CallInCell(t.Context(), p.client, p.addr, &wire.CellCall{Cell: 1}, 2)
	wantCode(t, err, wire.Code_UNAVAILABLE)
	p.services.SetCellCheck(func(call *wire.CellCall, servedBy Servers, _ bool) error {
		if call.GetCell() != 1 || servedBy != LeaderOfCell {
			return wire.Errorf(wire.Code_NOT_LEADER, "not here")
		}
		return nil
	})
	_, err = m.CallInCell(t.Context(), p.client, p.addr, &wire.CellCall{Cell: 2}, 2)
	wantCode(t, err, wire.Code_NOT_LEADER)
	if n, err := m.CallInCell(t.Context(), p.client, p.addr, &wire.CellCall{Cell: 1}, 2); n != 4 {
		t.Errorf("got %d, %v", n, err)
	}
}
