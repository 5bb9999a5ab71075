package operator

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// verifyCluster compares, across the reachable nodes of this node's cell, the hashes of the replicated state at one
// index, and the intervals in which each node has served sessions.
func (o *Operator) verifyCluster(ctx context.Context, _ struct{}) (admin.Verdict, error) {
	if err := o.cfg.CatchUp(ctx); err != nil {
		return admin.Verdict{}, err
	}
	v := admin.Verdict{Violations: []string{}, Unreachable: []string{}}
	intervals, unreachable := o.gatherIntervals(ctx)
	v.Unreachable = append(v.Unreachable, unreachable...)
	checkIntervals(&v, intervals)
	o.checkIntervalsAgainstLog(&v, intervals)
	o.cells.read(func(cells state.Cells) {
		v.Violations = append(v.Violations, findStrayRows(cells.Row(), cells.SessionsIn)...)
	})
	if err := o.compareHashes(ctx, &v); err != nil {
		return admin.Verdict{}, err
	}
	v.OK = len(v.Violations) == 0
	return v, nil
}

func (o *Operator) listIntervals(ctx context.Context, _ struct{}) ([]admin.OwnershipInterval, error) {
	all, _ := o.gatherIntervals(ctx)
	return all, nil
}

func (o *Operator) gatherIntervals(ctx context.Context) (all []admin.OwnershipInterval, unreachable []string) {
	all = []admin.OwnershipInterval{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, w := range o.cfg.Roster.Workers() {
		wg.Go(func() {
			got, err := o.fetchIntervals(ctx, w)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				unreachable = append(unreachable, w.GetName())
				return
			}
			all = append(all, got...)
		})
	}
	wg.Wait()
	slices.SortFunc(all, func(a, b admin.OwnershipInterval) int {
		return cmp.Or(cmp.Compare(a.Session, b.Session), cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.First, b.First))
	})
	return all, unreachable
}

// intervalsReq selects a node's intervals of the sessions whose hash modulo Parts is Part. All
// intervals of a large node do not fit into one response.
type intervalsReq struct {
	Part  uint64 `json:"part"`
	Parts uint64 `json:"parts"` // 0 and 1: one part
}

// localIntervals returns the ownership intervals that this node's worker has recorded.
func (o *Operator) localIntervals(req intervalsReq) []admin.OwnershipInterval {
	out, cell := []admin.OwnershipInterval{}, o.cells.ownName()
	for _, s := range o.cfg.Local.Served() {
		if req.Parts > 1 && xxhash.Sum64String(s.Session)%req.Parts != req.Part {
			continue
		}
		out = append(out, admin.OwnershipInterval{
			Cell: cell, Session: s.Session, Epoch: s.Epoch, Worker: o.cfg.Name, Incarnation: s.Incarnation,
			First: s.First, Last: s.Last, Active: s.Active,
		})
	}
	return out
}

const (
	// intervalsPart is the approximate number of sessions in one part.
	intervalsPart = 1 << 14
	// intervalsPartsMax bounds the number of parts. The intervals of a single session always fit
	// into a response.
	intervalsPartsMax = 1 << 12
)

// fetchIntervals returns a worker's intervals. It doubles the number of parts until each fits
// into a response.
func (o *Operator) fetchIntervals(ctx context.Context, w *wire.WorkerRow) ([]admin.OwnershipInterval, error) {
	if w.GetId() == o.cfg.ID {
		return o.localIntervals(intervalsReq{}), nil
	}
	owned := 0
	o.cfg.State.View(func(st *state.Reader) { owned = st.Counts().Owned[w.GetId()] })
	for parts := uint64(1 + owned/intervalsPart); ; parts *= 2 {
		all, err := o.fetchIntervalParts(ctx, w, parts)
		if wire.CodeOf(err) != wire.Code_REPLY_TOO_LARGE || parts >= intervalsPartsMax {
			return all, err
		}
	}
}

func (o *Operator) fetchIntervalParts(ctx context.Context, w *wire.WorkerRow, parts uint64) (all []admin.OwnershipInterval, err error) {
	for part := range parts {
		call, cancel := context.WithTimeout(ctx, roster.CallTimeout)
		got, err := callIntervals.CallNode(call, o.cfg.Roster.Peers, w.GetId(), mgmtAddr(w), intervalsReq{Part: part, Parts: parts})
		cancel()
		if err != nil {
			return nil, err
		}
		all = append(all, got...)
	}
	return all, nil
}

// checkIntervals detects two owners of one epoch, and an epoch that served after the next had
// begun. It uses log positions as time. intervals must be sorted by session, epoch and first
// position.
func checkIntervals(v *admin.Verdict, intervals []admin.OwnershipInterval) {
	v.Checked = len(intervals)
	var latest admin.OwnershipInterval // the last interval of the session's earlier epochs
	var epoch admin.OwnershipInterval  // the last interval of the current epoch
	for _, s := range intervals {
		switch {
		case s.Session != epoch.Session:
			latest, epoch = admin.OwnershipInterval{}, s
			continue
		case s.Epoch != epoch.Epoch:
			if epoch.Last > latest.Last {
				latest = epoch
			}
			epoch = s
		case s.Worker != epoch.Worker || s.Incarnation != epoch.Incarnation:
			v.DoubleOwned++
			v.Violations = append(
				v.Violations,
				fmt.Sprintf("session %q has two owners in epoch %d: %s and %s", s.Session, s.Epoch, epoch.Worker, s.Worker),
			)
		}
		if latest.Last >= s.First {
			v.Overlaps++
			v.Violations = append(v.Violations, fmt.Sprintf("session %q: epoch %d on %s served up to position %d, epoch %d on %s from %d",
				s.Session, latest.Epoch, latest.Worker, latest.Last, s.Epoch, s.Worker, s.First))
		}
		if s.Last > epoch.Last {
			epoch = s
		}
	}
}

// checkIntervalsAgainstLog compares the intervals with the owners that the log records.
func (o *Operator) checkIntervalsAgainstLog(v *admin.Verdict, intervals []admin.OwnershipInterval) {
	owners := map[string]map[uint64]*wire.Owner{}
	for _, s := range intervals {
		byEpoch, known := owners[s.Session]
		if !known {
			byEpoch = map[uint64]*wire.Owner{}
			o.cfg.State.View(func(st *state.Reader) {
				for _, h := range st.History(s.Session) {
					byEpoch[h.GetEpoch()] = h.GetOwner()
				}
			})
			owners[s.Session] = byEpoch
		}
		if owner := byEpoch[s.Epoch]; owner != nil &&
			(owner.GetIncarnation() != s.Incarnation || o.cfg.Roster.WorkerName(owner.GetWorker()) != s.Worker) {
			v.DoubleOwned++
			v.Violations = append(v.Violations, fmt.Sprintf("session %q: %s served epoch %d, which the log gave to %s",
				s.Session, s.Worker, s.Epoch, o.cfg.Roster.WorkerName(owner.GetWorker())))
		}
	}
}

// A node that has not applied the chosen index is queried up to hashAttempts times.
const (
	hashAttempts = 50
	hashWait     = 20 * time.Millisecond
)

// compareHashes compares the state hashes of all reachable nodes at this node's newest index.
// It queries them concurrently, because they keep only recent hashes.
func (o *Operator) compareHashes(ctx context.Context, v *admin.Verdict) error {
	own, err := o.stateHash(0)
	if err != nil {
		return err
	}
	v.Index = own.GetIndex()
	workers := o.cfg.Roster.Workers()
	hashes := make([]*wire.StateHashResp, len(workers)) // nil: unreachable
	var wg sync.WaitGroup
	for i, w := range workers {
		wg.Go(func() {
			if resp, err := o.fetchHash(ctx, w, own.GetIndex()); err == nil {
				hashes[i] = resp
			}
		})
	}
	wg.Wait()
	for i, w := range workers {
		resp := hashes[i]
		if resp == nil {
			if !slices.Contains(v.Unreachable, w.GetName()) {
				v.Unreachable = append(v.Unreachable, w.GetName())
			}
			continue
		}
		v.Hashes = append(
			v.Hashes,
			admin.StateHash{Node: w.GetName(), Cell: o.cells.ownName(), Index: resp.GetIndex(), Hash: fmt.Sprintf("%016x", resp.GetHash())},
		)
		if resp.GetHash() != own.GetHash() {
			v.Violations = append(v.Violations, fmt.Sprintf("the replicated state of %s differs at index %d", w.GetName(), own.GetIndex()))
		}
	}
	return nil
}

func (o *Operator) fetchHash(ctx context.Context, w *wire.WorkerRow, index uint64) (*wire.StateHashResp, error) {
	if w.GetId() == o.cfg.ID {
		return o.stateHash(index)
	}
	var err error
	for range hashAttempts {
		var resp *wire.StateHashResp
		call, cancel := context.WithTimeout(ctx, roster.CallTimeout)
		resp, err = callHash.CallNode(call, o.cfg.Roster.Peers, w.GetId(), mgmtAddr(w), &wire.StateHashReq{Index: index})
		cancel()
		if wire.CodeOf(err) != wire.Code_RETRY {
			return resp, err
		}
		if err := env.Sleep(ctx, o.cfg.Clock, hashWait); err != nil {
			return nil, err
		}
	}
	return nil, err
}

// stateHash returns the hash of the replicated state at a log index, or at the newest for 0.
func (o *Operator) stateHash(index uint64) (*wire.StateHashResp, error) {
	hash, at, ok := o.cfg.State.HashAt(index)
	if !ok {
		return nil, wire.Errorf(wire.Code_RETRY, "index %d is not applied here yet, or too long ago", index)
	}
	return &wire.StateHashResp{Index: at, Hash: hash}, nil
}
