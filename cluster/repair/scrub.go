package repair

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/store/table"
)

const (
	// scrubBytesPerSecond paces the passes that nobody has asked for.
	scrubBytesPerSecond = 16 << 20
	// After a pass the scrub rests scrubRestFactor times as long, but at least scrubRestMin.
	scrubRestFactor = 10
	scrubRestMin    = time.Minute
	// auditEvery is how often a pass also reads all rows, which takes far more processor time than reading the files.
	auditEvery = 24 * time.Hour
	// auditTokensMax bounds the requests for audits that a node remembers.
	auditTokensMax = 64
)

// MethodAudit is the peer call of Scrub.Audit.
var MethodAudit = peer.Method[string, Audit]{Name: "scrub.audit", ServedBy: peer.NodeOfOwnCell}

// Scrub checks the database of a running node, and has it repaired. Each pass compares the files with their checksums,
// and the state hash with that of other nodes. An audit is a pass that also computes hash and indexes anew from the rows.
type Scrub struct {
	fsm    *fsm.FSM
	repair *repairer
	clock  env.Clock
	log    *slog.Logger
	wake   chan struct{}

	mu        sync.Mutex
	status    ScrubStatus
	repairing bool
	// Audits that were asked for are numbered from 1.
	tokens        map[string]uint64
	wanted, begun uint64
	audited       Audit // the present one, or the last
	auditedBytes  atomic.Uint64
}

// ScrubStatus describes the checks of a node's database since its start.
type ScrubStatus struct {
	Passes  uint64 `json:"passes"`
	Repairs uint64 `json:"repairs"`
	// Problem describes the damage that was found and not repaired, or is empty.
	Problem string `json:"problem,omitempty"`
}

// Audit is the progress or the result of an audit.
type Audit struct {
	Done    bool   `json:"done"`
	Bytes   uint64 `json:"bytes"`             // read so far
	Problem string `json:"problem,omitempty"` // what it has found
}

// NewScrub returns a Scrub that checks nothing until Run is called.
func NewScrub(cfg Config) *Scrub {
	return &Scrub{
		fsm:    cfg.FSM,
		repair: &repairer{cfg},
		clock:  cfg.Clock,
		log:    cfg.Log,
		wake:   make(chan struct{}, 1),
		tokens: map[string]uint64{},
	}
}

// RegisterPeerCalls lets other nodes ask for this node's state hash, and for an audit.
func (s *Scrub) RegisterPeerCalls(services *peer.Services) {
	methodHash.Register(services, s.repair.serveHash)
	MethodAudit.Register(services, func(_ context.Context, token string) (Audit, error) { return s.Audit(token), nil })
}

// Status returns the present status.
func (s *Scrub) Status() ScrubStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

// Audit asks for an audit at full speed, and returns at once. Further calls with the same token return the progress of
// that audit, or of a later one.
func (s *Scrub) Audit(token string) Audit {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.repairing { // the repair may itself be waiting for the caller's audit
		return Audit{Done: true, Problem: s.status.Problem}
	}
	if s.tokens[token] == 0 {
		if len(s.tokens) >= auditTokensMax {
			clear(s.tokens)
		}
		s.wanted = s.begun + 1
		s.tokens[token] = s.wanted
		s.CheckNow()
	}
	if s.tokens[token] > s.begun {
		return Audit{}
	}
	return Audit{s.audited.Done, s.auditedBytes.Load(), s.audited.Problem}
}

// CheckNow begins a pass at full speed, also in place of a slow one.
func (s *Scrub) CheckNow() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *Scrub) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// NoteRepair records that damaged files have been replaced by those of from.
func (s *Scrub) NoteRepair(from string) {
	s.log.Warn("the damaged files were replaced: check this node's disk", "from", from)
	s.update(func() { s.status.Repairs, s.status.Problem = s.status.Repairs+1, "" })
}

// Run makes passes until ctx ends.
func (s *Scrub) Run(ctx context.Context) {
	rest, lastAudit := scrubRestMin, s.clock.Now()
	for {
		rested := make(chan struct{})
		timer, hurry := s.clock.AfterFunc(rest, func() { close(rested) }), false
		select {
		case <-s.wake:
			hurry = true
		case <-rested:
		case <-ctx.Done():
		}
		timer.Stop()
		if ctx.Err() != nil {
			return
		}
		begun := s.clock.Now()
		if s.pass(ctx, hurry, !hurry && begun-lastAudit >= auditEvery) {
			lastAudit = begun
		}
		rest = scrubRestMin
		if s.Status().Problem == "" {
			rest = max(rest, scrubRestFactor*(s.clock.Now()-begun))
		}
	}
}

// errInterrupted ends a slow pass for a fast one.
var errInterrupted = errors.New("the pass was interrupted")

// pass makes one pass, and reports whether it was a complete audit.
func (s *Scrub) pass(ctx context.Context, hurry, audit bool) bool {
	var asked bool
	s.update(func() {
		if asked = hurry && s.wanted > s.begun; asked {
			s.begun, s.audited = s.wanted, Audit{}
			s.auditedBytes.Store(0)
		}
	})
	audit = audit || asked
	pace := s.newPace(ctx, hurry, asked)
	inUse, problem := s.fsm.CheckFiles(pace)
	if problem == nil && audit {
		inUse, problem = true, s.fsm.Audit(pace)
	}
	if ctx.Err() != nil || errors.Is(problem, errInterrupted) {
		return false
	}
	var sources []group.Server
	if problem == nil {
		sources, problem = s.repair.compareHashes(ctx)
		inUse = true
	}
	s.publish(problem, audit, asked)
	if problem != nil {
		s.handle(ctx, problem, inUse, sources)
	}
	return audit
}

// newPace returns the pace of one pass. It counts the bytes of an audit that was asked for.
func (s *Scrub) newPace(ctx context.Context, hurry, asked bool) database.Pace {
	unpaid := 0
	return func(bytes int) error {
		if asked {
			s.auditedBytes.Add(uint64(bytes))
		}
		if unpaid += bytes; unpaid < scrubBytesPerSecond/16 {
			return nil
		}
		read := unpaid
		unpaid = 0
		switch {
		case hurry:
			return ctx.Err()
		case len(s.wake) > 0:
			return errInterrupted
		}
		return env.Sleep(ctx, s.clock, time.Duration(read)*time.Second/scrubBytesPerSecond)
	}
}

// publish records the outcome of a pass. Only an audit disproves what an audit has found.
func (s *Scrub) publish(problem error, audit, asked bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status.Passes++
	if problem != nil {
		s.status.Problem, s.repairing = problem.Error(), true
	} else if audit {
		s.status.Problem = ""
	}
	if asked {
		s.audited.Done, s.audited.Problem = true, s.status.Problem
	}
}

// handle repairs what a pass has found. inUse is false if only a snapshot is damaged. sources are the voters that
// have outvoted this node, if any.
func (s *Scrub) handle(ctx context.Context, problem error, inUse bool, sources []group.Server) {
	defer s.update(func() { s.repairing = false })
	s.log.Error("the scrub has found damage", "err", problem)
	from, err := "this node's database", error(nil)
	switch {
	case !inUse:
		err = s.repair.cfg.Group.TakeSnapshot()
	case errors.As(problem, new(table.Mismatch)):
		if sources = s.repair.findIntactServer(ctx); len(sources) == 0 {
			s.log.Error("no other node is known to be free of this mismatch, so nothing is replaced: keep your backups, and report it")
			return
		}
		from, err = s.repair.replaceDatabase(ctx, sources)
		s.repair.stepAsideIfNoRoom(err)
	case sources == nil:
		s.fsm.RequireFullCheck()
		from, err = s.repair.replaceDatabase(ctx, s.repair.otherServers())
	default:
		from, err = s.repair.replaceOutvoted(ctx, sources)
		s.repair.stepAsideIfNoRoom(err)
	}
	if err == nil {
		s.NoteRepair(from)
	} else if ctx.Err() == nil {
		s.log.Error("the damage is not repaired yet", "err", err)
	}
}
