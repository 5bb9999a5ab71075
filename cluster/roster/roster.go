// Package roster looks up the nodes of the cluster in the replicated state, and sends a
// request to several of them at once. The package is not a stable API.
package roster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// CallTimeout bounds a request that a node serves from memory.
const CallTimeout = time.Second

// Roster lists the cluster's nodes as this node has applied them. All fields are required.
type Roster struct {
	Self    string // this node's id
	View    func(func(*state.Reader))
	Servers func() []cluster.Server // Raft's configuration
	Peers   *peer.Peers
}

// Workers returns the workers of the cluster's nodes. See WorkersIn.
func (r *Roster) Workers() (rows []*wire.WorkerRow) {
	r.View(func(st *state.Reader) { rows = r.WorkersIn(st) })
	return rows
}

// WorkersIn returns the workers in st, except workers that own nothing and whose node has
// left or was replaced. The leader deletes their rows later. Until then another node may
// have their name and their address.
func (r *Roster) WorkersIn(st *state.Reader) []*wire.WorkerRow {
	servers := map[string]bool{}
	for _, s := range r.Servers() {
		servers[s.ID] = true
	}
	return slices.DeleteFunc(st.Workers(), func(w *wire.WorkerRow) bool {
		// A configuration without this node is not available yet, and proves nothing.
		return servers[r.Self] && !servers[w.GetId()] && !st.OwnsAnySession(w.GetId())
	})
}

// WorkersOfAllCells returns Workers, and then the workers of the other cells.
func (r *Roster) WorkersOfAllCells() (rows []*wire.WorkerRow) {
	r.View(func(st *state.Reader) {
		rows = r.WorkersIn(st)
		for _, other := range st.Cells().Others() {
			rows = append(rows, other.GetWorkers()...)
		}
	})
	return rows
}

// UnfencedWorkers returns the workers that are not fenced.
func (r *Roster) UnfencedWorkers() []*wire.WorkerRow {
	return slices.DeleteFunc(r.Workers(), func(w *wire.WorkerRow) bool { return w.GetState() == wire.WorkerState_WORKER_STATE_FENCED })
}

// ClusterWorkers returns Workers, followed by the workers of the other cells.
func (r *Roster) ClusterWorkers() []*wire.WorkerRow {
	return r.workersOf(func(uint32) bool { return true })
}

// UnfencedWorkersOf returns the workers that are not fenced, in the cells that match selects. match must not read the
// state machine, whose lock is held.
func (r *Roster) UnfencedWorkersOf(match func(cell uint32) bool) []*wire.WorkerRow {
	return slices.DeleteFunc(
		r.workersOf(match),
		func(w *wire.WorkerRow) bool { return w.GetState() == wire.WorkerState_WORKER_STATE_FENCED },
	)
}

func (r *Roster) workersOf(match func(cell uint32) bool) (rows []*wire.WorkerRow) {
	r.View(func(st *state.Reader) {
		if match(st.Cells().ID()) {
			rows = r.WorkersIn(st)
		}
		for _, other := range st.Cells().Others() {
			if match(other.GetId()) {
				rows = append(rows, other.GetWorkers()...)
			}
		}
	})
	return rows
}

// FindWorker returns the worker with the given name or id, or UNKNOWN_WORKER.
func (r *Roster) FindWorker(name string) (*wire.WorkerRow, error) {
	var found *wire.WorkerRow
	for _, w := range r.Workers() {
		if w.GetName() != name && w.GetId() != name {
			continue
		}
		// A node whose data was wiped leaves a fenced worker of the same name for a while.
		if found == nil || found.GetState() == wire.WorkerState_WORKER_STATE_FENCED {
			found = w
		}
	}
	if found != nil {
		return found, nil
	}
	return nil, wire.Errorf(wire.Code_UNKNOWN_WORKER, "the cluster has no node %q: `baton status` lists them", name)
}

// WorkerName returns the name of the worker of any cell with the given id, or the id if there is no such worker.
func (r *Roster) WorkerName(id string) string {
	name := id
	r.View(func(st *state.Reader) {
		if w := st.Cells().AnyWorker(id); w != nil {
			name = w.GetName()
		}
	})
	return name
}

// CallWorkers sends req to all of workers concurrently. It returns the responses by worker id, and the names
// of the workers that failed or did not respond within CallTimeout. That timeout does not apply to this node.
func CallWorkers[Req, Resp any](
	ctx context.Context,
	r *Roster,
	workers []*wire.WorkerRow,
	m peer.Method[Req, Resp],
	req Req,
) (responses map[string]Resp, unreachable []string) {
	remote, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	responses = make(map[string]Resp)
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, w := range workers {
		wg.Go(func() {
			call := remote
			if w.GetId() == r.Self {
				call = ctx
			}
			resp, err := m.CallWorker(call, r.Peers, w, req)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				unreachable = append(unreachable, w.GetName())
				return
			}
			responses[w.GetId()] = resp
		})
	}
	wg.Wait()
	return responses, unreachable
}

// ListForeignWorkers returns the workers of the other cells.
func ListForeignWorkers(st *state.Reader) (rows []*wire.WorkerRow) {
	for _, r := range st.Cells().Others() {
		rows = append(rows, r.GetWorkers()...)
	}
	return rows
}
