package cells

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// compareEvery is the interval at which a leader compares its roster with one other cell's, and at which it sends
	// its record again to a cell that has not accepted it.
	compareEvery = time.Second
	// copyBytesMax bounds the records in one command, unless there is only one.
	copyBytesMax = 1 << 20
	// clockLagUSMax is how far the open clock may lag behind another cell's before it is raised. An open token is
	// issued on the clock of one cell, and expires on that of another.
	clockLagUSMax = 500_000
)

var methodRoster = peer.Method[*wire.RosterReq, *wire.RosterResp]{Name: "cell.roster", ServedBy: peer.LeaderOfCell}

// exchange keeps the rosters of all cells up to date. It sends this cell's record to all cells when it changes,
// and repairs losses by anti-entropy (Demers et al., "Epidemic algorithms for replicated database maintenance", 1987).
type exchange struct {
	client          *Client
	wake            signal
	requests, bytes atomic.Uint64

	mu      sync.Mutex
	cells   map[uint32]*exchangeState
	visited chan struct{} // closed and replaced after each exchange
}

// exchangeState is the leader's progress with one other cell.
type exchangeState struct {
	accepted uint64 // version of this cell's record that the other cell has
	busy     bool
	late     bool // serveAnnounce has waited in vain for the running exchange
	retryAt  time.Duration
	err      error // of the last exchange
	failures int   // of the last exchanges, in a row
}

// failuresToWarn lets the first exchange fail without a warning, as it does while a cell forms or elects a leader.
const failuresToWarn = 2

func newExchange(c *Client) *exchange {
	e := &exchange{client: c, wake: newSignal(), visited: make(chan struct{})}
	methodRoster.Register(c.cfg.Services, e.serve)
	methodAnnounce.Register(c.cfg.Services, e.serveAnnounce)
	return e
}

func (e *exchange) run(ctx context.Context) {
	var wg sync.WaitGroup
	e.setStates(map[uint32]*exchangeState{})
	defer e.setStates(nil)
	defer wg.Wait()
	clock := e.client.cfg.Clock
	var compareAt time.Duration
	for turn := 0; ; {
		var own *wire.CellRecord
		var others []*wire.CellRecord
		var removed bool
		e.client.read(func(cells state.Cells) {
			own, others, removed = cells.Record(cells.ID()), cells.Others(), cells.List().HasRemoved(cells.ID())
		})
		now, timeout, compared := clock.Now(), time.Duration(0), -1
		if len(others) > 0 {
			if now >= compareAt { // each cell begins its round elsewhere
				turn, compareAt = turn+1, now+compareEvery
				compared = (int(own.GetId()) + turn) % len(others)
			}
			timeout = compareAt - now
		}
		e.mu.Lock()
		maps.DeleteFunc(e.cells, func(id uint32, _ *exchangeState) bool {
			return !slices.ContainsFunc(others, func(r *wire.CellRecord) bool { return r.GetId() == id })
		})
		for i, other := range others {
			id := other.GetId()
			if e.cells[id] == nil {
				e.cells[id] = &exchangeState{}
			}
			state := e.cells[id]
			behind := state.accepted < own.GetVersion() && !removed
			if !state.busy && (behind && now >= state.retryAt || i == compared) {
				state.busy = true
				wg.Go(func() { e.visit(ctx, id, state, own, behind) })
			}
		}
		e.mu.Unlock()
		if !e.wake.wait(ctx, clock, timeout) {
			return
		}
	}
}

func (e *exchange) setStates(cells map[uint32]*exchangeState) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.cells = cells
}

// visit sends own to a cell that is behind, or else compares the two rosters.
func (e *exchange) visit(ctx context.Context, cell uint32, state *exchangeState, own *wire.CellRecord, behind bool) {
	var err error
	if behind {
		_, err = e.call(ctx, cell, &wire.RosterReq{Copy: &wire.CopyRoster{Records: []*wire.CellRecord{own}, ClockUs: e.openClockUS()}})
	} else {
		err = e.compare(ctx, cell)
	}
	e.mu.Lock()
	before := state.failures
	state.busy, state.late, state.err, state.failures = false, false, err, 0
	close(e.visited)
	e.visited = make(chan struct{})
	if err != nil {
		state.failures = before + 1
		state.retryAt = e.client.cfg.Clock.Now() + compareEvery
	} else {
		if behind {
			state.accepted = own.GetVersion()
		}
		e.wake.notify() // the record may have changed meanwhile
	}
	e.mu.Unlock()
	log := e.client.cfg.Logger
	switch {
	case ctx.Err() != nil:
	case err != nil && before+1 == failuresToWarn:
		log.Warn("a cell does not respond", "cell", e.client.Name(cell), "err", err)
	case err == nil && before >= failuresToWarn:
		log.Info("a cell responds again", "cell", e.client.Name(cell))
	}
}

func (e *exchange) unreachableCells() map[uint32]string {
	e.mu.Lock()
	defer e.mu.Unlock()
	errs := map[uint32]string{}
	for id, state := range e.cells {
		if state.err != nil {
			errs[id] = wire.AsError(state.err).Message
		}
	}
	return errs
}

// compare calls sync if a cell's roster differs from this one.
func (e *exchange) compare(ctx context.Context, cell uint32) error {
	resp, err := e.call(ctx, cell, &wire.RosterReq{Digest: digestOf(e.versions()), ClockUs: e.openClockUS()})
	if err != nil || len(resp.GetVersions()) == 0 {
		return err
	}
	return e.sync(ctx, cell)
}

// sync exchanges records with a cell's leader. Afterwards both cells have committed all records that either had before.
func (e *exchange) sync(ctx context.Context, cell uint32) error {
	resp, err := e.call(ctx, cell, &wire.RosterReq{Versions: e.versions()})
	if err != nil {
		return err
	}
	e.endBackoff(cell)
	if err := e.commitCopy(ctx, resp.GetCopy()); err != nil {
		return err
	}
	if theirs := e.newerThan(resp.GetVersions(), cell); len(theirs.GetRecords()) > 0 {
		_, err = e.call(ctx, cell, &wire.RosterReq{Copy: theirs})
	}
	return err
}

// endBackoff makes run visit a cell at once that has failed before and responds again. Otherwise a new cell could get
// slots while Opens still do not wait for it (C11).
func (e *exchange) endBackoff(cell uint32) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if state := e.cells[cell]; state != nil && state.err != nil {
		state.err, state.retryAt = nil, 0
		e.wake.notify()
	}
}

func (e *exchange) call(ctx context.Context, cell uint32, req *wire.RosterReq) (*wire.RosterResp, error) {
	resp, err := Call(ctx, e.client, cell, methodRoster, req)
	e.requests.Add(1)
	e.bytes.Add(uint64(proto.Size(req) + proto.Size(resp)))
	return resp, err
}

func (e *exchange) serve(ctx context.Context, req *wire.RosterReq) (*wire.RosterResp, error) {
	if req.GetClockUs() > e.openClockUS()+clockLagUSMax {
		cmd := &wire.Command{Kind: &wire.Command_CopyRoster{CopyRoster: &wire.CopyRoster{ClockUs: req.GetClockUs()}}}
		if _, err := e.client.Propose(ctx, e.client.ID(), cmd); err != nil {
			return nil, err
		}
	}
	switch versions := e.versions(); {
	case req.GetCopy() != nil:
		return &wire.RosterResp{}, e.commitCopy(ctx, req.GetCopy())
	case len(req.GetVersions()) > 0:
		return &wire.RosterResp{Versions: versions, Copy: e.newerThan(req.GetVersions(), noCell)}, nil
	case req.GetDigest() != digestOf(versions):
		return &wire.RosterResp{Versions: versions}, nil
	}
	return &wire.RosterResp{}, nil
}

// noCell is an id that no cell has.
const noCell = 1<<32 - 1

func (e *exchange) versions() (list []*wire.CellVersion) {
	e.client.read(func(cells state.Cells) { list = cells.Versions() })
	return list
}

func digestOf(versions []*wire.CellVersion) uint64 {
	var buf []byte
	for _, v := range versions {
		buf = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(buf, v.GetCell()), v.GetVersion())
	}
	return xxhash.Sum64(buf)
}

func versionMap(versions []*wire.CellVersion) map[uint32]uint64 {
	m := make(map[uint32]uint64, len(versions))
	for _, v := range versions {
		m[v.GetCell()] = v.GetVersion()
	}
	return m
}

// openClockUS estimates this cell's open clock. The estimate is never ahead, or cells would push each other's clocks.
func (e *exchange) openClockUS() (us uint64) {
	e.client.read(func(cells state.Cells) { us = cells.OpenClockOffsetUS() })
	return us + e.client.cfg.Log.LogTimeUS()
}

// newerThan returns the records that are newer here than in versions, except the record of the cell except.
func (e *exchange) newerThan(versions []*wire.CellVersion, except uint32) *wire.CopyRoster {
	theirs, newer := versionMap(versions), &wire.CopyRoster{ClockUs: e.openClockUS()}
	e.client.read(func(cells state.Cells) {
		for _, v := range cells.Versions() {
			if id := v.GetCell(); v.GetVersion() > theirs[id] && id != except && !cells.List().HasRemoved(id) {
				newer.Records = append(newer.Records, cells.Record(id))
			}
		}
	})
	return newer
}

// commitCopy commits the records that are newer than the roster's.
func (e *exchange) commitCopy(ctx context.Context, from *wire.CopyRoster) error {
	var cmds []*wire.Command
	e.client.read(func(cells state.Cells) {
		var last *wire.CopyRoster
		for _, r := range from.GetRecords() {
			if id := r.GetId(); id == cells.ID() || r.GetVersion() <= cells.Record(id).GetVersion() || cells.List().HasRemoved(id) {
				continue
			}
			if last == nil || proto.Size(last)+proto.Size(r) > copyBytesMax {
				last = &wire.CopyRoster{ClockUs: from.GetClockUs()}
				cmds = append(cmds, &wire.Command{Kind: &wire.Command_CopyRoster{CopyRoster: last}})
			}
			last.Records = append(last.Records, r)
		}
	})
	for _, cmd := range cmds {
		if _, err := e.client.commit(ctx, e.client.ID(), cmd); err != nil {
			return err
		}
	}
	return nil
}
