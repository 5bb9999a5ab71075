package cells

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// locate returns the node of a cell that serves a lookup, and the time that the lookup took.
func (n *testNode) locate(ctx context.Context, cell *testCell) (worker string, took time.Duration, err error) {
	began := time.Now()
	resp, err := n.Locate(ctx, cell.id, &wire.LocateReq{})
	return resp.GetLocation().GetOwner().GetWorker(), time.Since(began), err
}

func TestOneFailedRequestWarnsAllUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newCells(t, 3)
		n, ctx := first.nodes[0], t.Context()
		for _, other := range second.nodes {
			other.frozen.shut()
		}
		if _, took, err := n.locate(ctx, second); wire.CodeOf(err) != wire.Code_RETRY || took != slowAfter+silentAfter {
			t.Fatalf("a lookup in a silent cell took %v, and returned %v", took, err)
		}
		time.Sleep(DownAfter)
		synctest.Wait()
		began := time.Now()
		_, _, lookup := n.locate(ctx, second)
		_, try := Try(ctx, n.Client, second.id, MethodLocate, time.Minute, &wire.LocateReq{})
		<-n.health.Watch(ctx, second.id).Done()
		if wire.CodeOf(lookup) != wire.Code_RETRY || wire.CodeOf(try) != wire.Code_RETRY || n.Responds(ctx, second.id) ||
			time.Since(began) != 0 {
			t.Fatalf("a cell that is down took %v to fail with %v and %v", time.Since(began), lookup, try)
		}

		second.nodes[2].frozen.open()
		time.Sleep(pingEvery)
		synctest.Wait()
		if n.health.Uptime(second.id).Err() != nil || n.health.Silence(second.id) != 0 {
			t.Fatal("the cell stays down although a node serves")
		}
	})
}

func TestSilentNodeIsAvoided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newCells(t, 3)
		n, ctx := first.nodes[0], t.Context()
		preferred, _, _ := n.locate(ctx, second)
		for _, other := range second.nodes {
			if other.owner.GetWorker() == preferred {
				other.frozen.shut()
			}
		}
		if _, took, err := n.locate(ctx, second); wire.CodeOf(err) != wire.Code_RETRY || took != slowAfter+silentAfter {
			t.Fatalf("a lookup at a silent node took %v, and returned %v", took, err)
		}
		time.Sleep(2 * DownAfter)
		if worker, took, err := n.locate(ctx, second); err != nil || worker == preferred || took != 0 {
			t.Fatalf("the next lookup took %v at %q, and returned %v", took, worker, err)
		}
	})
}

// A cell whose nodes respond but do not serve is down for users. Operators still reach it.
func TestWaitingRequestEndsWhenItsCellIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newCells(t, 3)
		h := first.nodes[0].health
		waiting := h.Watch(t.Context(), second.id)
		time.Sleep(time.Minute)
		if waiting.Err() != nil {
			t.Fatal("a request to a healthy cell has ended")
		}
		for _, other := range second.nodes {
			other.serves.Store(false)
		}
		time.Sleep(DownAfter + 2*pingEvery)
		if waiting.Err() == nil {
			t.Fatal("the request still waits")
		}
		if addr, leads, err := h.FindNode(t.Context(), second.id); addr != second.nodes[0].addr || !leads {
			t.Fatalf("found %q, which leads: %t, with %v", addr, leads, err)
		}
	})
}

// TestStartingNodeServesNoOtherCell: its state may lack revocations (P7).
func TestStartingNodeServesNoOtherCell(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newCells(t, 3)
		n, ctx := first.nodes[0], t.Context()
		preferred, _, _ := n.locate(ctx, second)
		for _, other := range second.nodes {
			other.starting.Store(other.owner.GetWorker() == preferred)
		}
		if worker, _, err := n.locate(ctx, second); err != nil || worker == preferred {
			t.Fatalf("the lookup was served by %q, and returned %v", worker, err)
		}
	})
}
