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
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/table"
)

const (
	// scrubBytesPerSecond limits how fast a scheduled pass of the Scrub reads the database. A pass that was requested
	// with Scrub.CheckNow or Scrub.Audit has no limit.
	scrubBytesPerSecond = 16 << 20
	// scrubRestFactor sets the pause between two passes of the Scrub, as a multiple of the last pass's duration.
	scrubRestFactor = 10
	// scrubRestMin is the shortest pause between two scheduled passes. It is also the pause while damage is unrepaired.
	scrubRestMin = time.Minute
	// auditEvery is how often a scheduled pass includes an audit, which recomputes the state hash and the indexes from
	// all rows. An audit takes far more processor time than a check of the files' checksums.
	auditEvery = 24 * time.Hour
	// auditTokensMax is how many tokens of callers Scrub.Audit remembers. At that number it forgets them all.
	auditTokensMax = 64
)

// MethodAudit asks another node to audit its database, or for the progress of that audit. The request is a token that
// the caller chooses, and repeats while it polls; see Scrub.Audit.
var MethodAudit = peer.Method[string, Audit]{Name: "scrub.audit", ServedBy: peer.NodeOfOwnCell}

// Scrub checks the database of a running node in the background, and repairs the damage that it finds.
//
// # The problem
//
// Raft replicates the log, but never compares the states that result from it. A bad disk can change a file, and bad
// memory or a bug can change a row. Unnoticed, the node would serve wrong data, or the damage would stay hidden until
// the other copies are lost too. Yet the node's log and vote are usually intact, so a repair should cost the cluster no
// voter.
//
// # Finding damage
//
// The goroutine of Run does all checks and repairs, one after the other. Scrub.mu guards only the status and the
// requests for audits, and is never held during I/O. A pass has three checks, each for a fault that the others miss:
//
//  1. It compares each file of the database and of the snapshots with its checksum. That finds damage by the disk.
//  2. Once a day, or on request, it does an audit: it recomputes the state hash and the indexes from all rows. The
//     state hash is otherwise only updated with each change, so a row that was written wrongly, into a file with a
//     valid checksum, would go unnoticed.
//  3. It compares the state hash with the hashes of the other voters at the same log index. That finds a state that is
//     consistent in itself but has diverged, for example because an entry was applied differently here.
//
// # Choosing the source
//
// If only a snapshot's file is damaged, the node takes a new snapshot. Otherwise it needs another node's state:
//
//   - After check 1, any server will do, because each file is verified on arrival.
//   - After check 2, the source must first pass an audit itself, because a bug may have caused the same mismatch on
//     every node. If no server passes, the Scrub only reports the problem.
//   - After check 3, the source is a voter with the hash of the majority. The majority may be the side that is wrong,
//     so the node first saves a snapshot of its own state for the operator. After the repair it trims its log, because
//     its copy of an entry may be the cause, and as a leader it would send that copy to others.
//
// # Replacing the database
//
// Meanwhile the node goes on serving and applying entries, with its former database. It takes these steps:
//
//  1. Stop trimming the log. Otherwise a snapshot during a long transfer could delete entries that step 4 needs.
//  2. Fetch the source's snapshot into a second database, and verify its files and its hash. The snapshot must be at
//     least as new as this node's own, because the log may lack the entries that follow an older snapshot.
//  3. Wait until this node has applied the snapshot's last entry. Otherwise the new state would be ahead of Raft, which
//     would then apply entries a second time (D4).
//  4. Apply the later entries from the node's own log to the second database. Without them the state would go back in
//     time, and Raft does not deliver them again. For the last few entries, take the FSM's lock that stops Raft from
//     applying more, and switch databases under that lock. Only then is the former database deleted, so a failure up to
//     here loses nothing.
//  5. Take a snapshot. The former snapshot consists of hard links to the damaged files, and the next start would open
//     them again.
//
// If the second database does not fit the disk and the node's state is wrong (checks 2 and 3), the node stops serving
// until there is enough free space. Any repair that fails is tried again when a later pass finds the damage again.
//
// # A simpler design
//
// A node could delete its directory and join as a new server, as [Damaged] does when the log is lost. But the cluster
// would lack a voter for the whole transfer. And if a majority found damage at the same time, no leader could be
// elected to admit them again, although every log was intact. Nor can the repair be left to Raft, which sends a
// snapshot only to a server that lacks entries.
type Scrub struct {
	fsm    *fsm.FSM
	repair *repairer
	clock  env.Clock
	log    *slog.Logger
	// wake has capacity 1, and holds a request of CheckNow for a pass at full speed.
	wake chan struct{}

	mu     sync.Mutex
	status ScrubStatus
	// repairing is set from the moment when a pass has found damage until the attempt to repair it has ended.
	repairing bool
	// tokens maps each caller's token to the number of the audit that answers that caller. Requested audits are
	// numbered from 1; scheduled audits have no number.
	tokens map[string]uint64
	// wanted is the number of the newest audit that was requested, and begun the number of the newest that has started.
	// While wanted is higher, a request is waiting for the next pass.
	wanted, begun uint64
	// audited is the outcome of the requested audit that is running, or else of the last requested audit.
	audited Audit
	// auditedBytes counts the bytes that the same audit has read. It is updated without mu.
	auditedBytes atomic.Uint64
}

// ScrubStatus describes the checks of a node's database since its start.
type ScrubStatus struct {
	Passes  uint64 `json:"passes"`
	Repairs uint64 `json:"repairs"`
	// Problem describes the damage that was found and not repaired, or is empty.
	Problem string `json:"problem,omitempty"`
}

// Audit is the progress or the result of an audit: a check of a node's database that verifies all files, and recomputes
// the state hash and the indexes from all rows.
type Audit struct {
	Done    bool   `json:"done"`
	Bytes   uint64 `json:"bytes"`             // bytes read so far
	Problem string `json:"problem,omitempty"` // the damage that was found, or empty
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

// Audit requests an audit of this node's database at full speed, and returns its progress without waiting. The caller
// chooses a unique token, and polls with that token until the result has Done set. The result always describes an audit
// that began after the first call with the token; it is the zero value until that audit begins.
//
// During a repair, Audit requests nothing, and reports the known damage as a finished audit.
func (s *Scrub) Audit(token string) Audit {
	s.mu.Lock()
	defer s.mu.Unlock()
	// Respond at once: the repair may itself be waiting for an audit on the calling node, and two damaged nodes would
	// wait for each other.
	if s.repairing {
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

// CheckNow makes Run start a pass over the database at full speed, and returns at once. A scheduled pass that is still
// reading at its limited speed is abandoned.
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

// NoteRepair logs and counts a successful repair, and clears ScrubStatus.Problem. The argument names the source of the
// intact data for the log message, for example a node's address.
func (s *Scrub) NoteRepair(from string) {
	s.log.Warn("the damaged files were replaced: check this node's disk", "from", from)
	s.update(func() { s.status.Repairs, s.status.Problem = s.status.Repairs+1, "" })
}

// Run checks the database again and again, with pauses, and repairs the damage that it finds. It returns when ctx ends.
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

// errInterrupted aborts a scheduled pass of the Scrub, because Scrub.CheckNow has requested a pass at full speed.
var errInterrupted = errors.New("the pass was interrupted")

// pass checks the database once, and tries to repair any damage. If hurry is set, it reads at full speed. It also
// recomputes the state hash and the indexes from the rows if the argument audit is set, or if hurry is set and a
// request of Scrub.Audit is waiting. It reports whether it was such an audit and was not interrupted.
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

// newPace returns the callback that a pass calls after each read. Unless hurry is set, the callback sleeps to keep the
// pass at scrubBytesPerSecond, and fails with errInterrupted once CheckNow has been called. If the argument asked is
// set, the pass is a requested audit, and the callback adds the bytes to that audit's progress.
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

// publish records the outcome of a pass in the status; problem is nil if the pass found no damage. The argument audit
// says that the pass included an audit, and asked that a caller of Scrub.Audit waits for the result. A clean pass
// clears an earlier problem only if it included an audit, because other passes cannot see all kinds of damage.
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

// handle tries once to repair the damage that problem describes, and logs the outcome. inUse is false if the damaged
// file is not part of the live database, but only of a snapshot or a former database. If the damage is a state hash
// that differs from the majority's, sources lists the voters of that majority; otherwise sources is nil.
func (s *Scrub) handle(ctx context.Context, problem error, inUse bool, sources []group.Server) {
	defer s.update(func() { s.repairing = false })
	s.log.Error("the scrub has found damage", "err", problem)
	from, err := "this node's database", error(nil)
	switch {
	case !inUse: // the live database is intact
		err = s.repair.cfg.Group.TakeSnapshot()
	case errors.As(problem, new(table.Mismatch)): // the audit has failed
		if sources = s.repair.findIntactServer(ctx); len(sources) == 0 {
			s.log.Error("no other node is known to be free of this mismatch, so nothing is replaced: keep your backups, and report it")
			return
		}
		from, err = s.repair.replaceDatabase(ctx, sources)
		s.repair.stepAsideIfNoSpace(err)
	case sources == nil: // a file of the live database is damaged
		s.fsm.RequireFullCheck() // so that a restart before the repair finds the damage too
		from, err = s.repair.replaceDatabase(ctx, s.repair.otherServers())
	default: // most voters have another state hash
		from, err = s.repair.replaceOutvoted(ctx, sources)
		s.repair.stepAsideIfNoSpace(err)
	}
	if err == nil {
		s.NoteRepair(from)
	} else if ctx.Err() == nil {
		s.log.Error("the damage is not repaired yet", "err", err)
	}
}
