package checker

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
)

// Kinds of operations in a ledger. Each session has one counter and one
// register. Both only grow, which lets the checker verify a long History in one
// pass.
const (
	KindIncr  = "incr"  // increments the counter; Value is the result
	KindPut   = "put"   // sets the register to Value, which rises with each put
	KindCount = "count" // reads the counter
	KindGet   = "get"   // reads the register
	KindPush  = "push"  // requests a push that carries Value
)

const (
	KeyCounter  = "n"
	KeyRegister = "p"
)

// Op is one client call and its outcome. Times are microseconds of the client's
// monotonic clock since the ledger was created.
type Op struct {
	Session  string `json:"session"`
	Kind     string `json:"kind"`
	StartUS  int64  `json:"start_us"`
	EndUS    int64  `json:"end_us"`
	Acked    bool   `json:"acked"`
	Code     string `json:"code,omitempty"` // why it was not acknowledged
	Value    int64  `json:"value"`
	Epoch    uint64 `json:"epoch,omitempty"`
	Seq      uint64 `json:"seq,omitempty"`
	Index    uint64 `json:"index,omitempty"` // the reply's change position
	Owner    string `json:"owner,omitempty"` // name of the node that served it
	Attempts int    `json:"attempts,omitempty"`
}

func (o *Op) isWrite() bool { return o.Kind == KindIncr || o.Kind == KindPut || o.Kind == KindPush }

// Delivery is one push that a client received.
type Delivery struct {
	Session string `json:"session"`
	Seq     uint64 `json:"seq"`
	Epoch   uint64 `json:"epoch"`
	Value   int64  `json:"value"`
}

// ObservedMove is a change of owner that a client observed.
type ObservedMove struct {
	Session string `json:"session"`
	Epoch   uint64 `json:"epoch"`
	From    string `json:"from"`
	To      string `json:"to"`
	Planned bool   `json:"planned"`
	PauseUS int64  `json:"pause_us"`
}

// NewObservedMove converts a client's move event to a ledger record.
func NewObservedMove(session string, m baton.Move) ObservedMove {
	return ObservedMove{session, m.Epoch, m.From.Name, m.To.Name, m.Planned, m.Pause.Microseconds()}
}

// SessionKey holds the secret with which a checker reads a session. A file that
// contains it must be kept secret.
type SessionKey struct {
	Session string `json:"session"`
	Secret  string `json:"secret"`
	Shared  bool   `json:"shared,omitempty"`
}

// Ledger records the calls, pushes and moves that clients observed. It is safe
// for concurrent use.
type Ledger struct {
	begun time.Time

	mu         sync.Mutex
	keys       []SessionKey
	ops        []Op
	deliveries []Delivery
	moves      []ObservedMove
	acked      int
	failed     int
	// latest holds, for each session, the newest epoch in a reply and the node
	// that sent the reply.
	latest map[string]seenOwner
}

type seenOwner struct {
	epoch uint64
	owner string
}

// NewLedger returns an empty ledger whose clock starts now.
func NewLedger() *Ledger {
	return &Ledger{begun: time.Now(), latest: map[string]seenOwner{}}
}

// Now returns the microseconds since the ledger was created.
func (l *Ledger) Now() int64 { return time.Since(l.begun).Microseconds() }

// AddKey records the secret of a session, so that the session can be read
// later.
func (l *Ledger) AddKey(k SessionKey) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.keys = append(l.keys, k)
}

func (l *Ledger) AddOp(o Op) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ops = append(l.ops, o)
	if !o.Acked {
		l.failed++
		return
	}
	l.acked++
	if o.Epoch > l.latest[o.Session].epoch {
		l.latest[o.Session] = seenOwner{o.Epoch, o.Owner}
	}
}

// AddDelivery records a push that a client received.
func (l *Ledger) AddDelivery(d Delivery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.deliveries = append(l.deliveries, d)
}

// AddMove records a change of owner.
func (l *Ledger) AddMove(m ObservedMove) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.moves = append(l.moves, m)
}

// AckedOps returns the number of acknowledged operations.
func (l *Ledger) AckedOps() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acked
}

// FailedOps returns the number of failed operations.
func (l *Ledger) FailedOps() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed
}

// SessionsOwnedBy returns the sessions whose newest reply came from node, each with the
// epoch of that reply.
func (l *Ledger) SessionsOwnedBy(node string) map[string]uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := map[string]uint64{}
	for id, s := range l.latest {
		if s.owner == node {
			out[id] = s.epoch
		}
	}
	return out
}

// CountMoved returns how many of the sessions have replied under a later epoch
// than the map gives for them.
func (l *Ledger) CountMoved(sessions map[string]uint64) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := 0
	for id, epoch := range sessions {
		if l.latest[id].epoch > epoch {
			n++
		}
	}
	return n
}

// UndeliveredPushes counts acknowledged pushes that no client has received yet.
func (l *Ledger) UndeliveredPushes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	got := map[string]map[int64]bool{}
	for _, d := range l.deliveries {
		if got[d.Session] == nil {
			got[d.Session] = map[int64]bool{}
		}
		got[d.Session][d.Value] = true
	}
	n := 0
	for i := range l.ops {
		if o := &l.ops[i]; o.Kind == KindPush && o.Acked && !got[o.Session][o.Value] {
			n++
		}
	}
	return n
}

// History returns a copy of the records so far.
func (l *Ledger) History() History {
	l.mu.Lock()
	defer l.mu.Unlock()
	return History{
		Keys:       append([]SessionKey(nil), l.keys...),
		Ops:        append([]Op(nil), l.ops...),
		Deliveries: append([]Delivery(nil), l.deliveries...),
		Moves:      append([]ObservedMove(nil), l.moves...),
	}
}

// RunAndRecord runs call and records it, whether it succeeds or fails.
func (l *Ledger) RunAndRecord(session, kind string, call func() (value int64, r baton.Reply, err error)) error {
	op := Op{Session: session, Kind: kind, StartUS: l.Now()}
	value, r, err := call()
	op.EndUS = l.Now()
	op.Value = value
	if err != nil {
		op.Code = baton.CodeOf(err).String()
		if errors.Is(err, context.Canceled) { // cancelled when the load ended
			op.Code = "cancelled"
		}
	} else {
		op.Acked = true
		op.Epoch, op.Seq, op.Index, op.Owner, op.Attempts = r.Epoch, r.Seq, r.Change, r.Node, r.Attempts
	}
	l.AddOp(op)
	return err
}

// ledgerLine is one line of a ledger file: exactly one field is set.
type ledgerLine struct {
	Key      *SessionKey   `json:"key,omitempty"`
	Op       *Op           `json:"op,omitempty"`
	Delivery *Delivery     `json:"delivery,omitempty"`
	Move     *ObservedMove `json:"move,omitempty"`
}

// Save writes the ledger to a file that only its owner may read.
func (l *Ledger) Save(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	enc := json.NewEncoder(w)
	h := l.History()
	var faults []error
	put := func(line ledgerLine) { faults = append(faults, enc.Encode(line)) }
	for i := range h.Keys {
		put(ledgerLine{Key: &h.Keys[i]})
	}
	for i := range h.Ops {
		put(ledgerLine{Op: &h.Ops[i]})
	}
	for i := range h.Deliveries {
		put(ledgerLine{Delivery: &h.Deliveries[i]})
	}
	for i := range h.Moves {
		put(ledgerLine{Move: &h.Moves[i]})
	}
	faults = append(faults, w.Flush(), f.Close())
	return errors.Join(faults...)
}

// ledgerLineBytesMax bounds a line of a ledger file.
const ledgerLineBytesMax = 64 << 10

// readLedger decodes the output of Save.
func readLedger(r io.Reader) (History, error) {
	var h History
	sc := bufio.NewScanner(r)
	sc.Buffer(nil, ledgerLineBytesMax)
	for n := 1; sc.Scan(); n++ {
		var line ledgerLine
		if err := json.Unmarshal(sc.Bytes(), &line); err != nil {
			return h, fmt.Errorf("ledger line %d: %w", n, err)
		}
		switch {
		case line.Key != nil:
			h.Keys = append(h.Keys, *line.Key)
		case line.Op != nil:
			h.Ops = append(h.Ops, *line.Op)
		case line.Delivery != nil:
			h.Deliveries = append(h.Deliveries, *line.Delivery)
		case line.Move != nil:
			h.Moves = append(h.Moves, *line.Move)
		default:
			return h, fmt.Errorf("ledger line %d: neither key, op, delivery nor move", n)
		}
	}
	return h, sc.Err()
}

// Owner returns the name of the session's owner in the newest reply.
func (l *Ledger) Owner(session string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.latest[session].owner
}

// OpenLedger reads a ledger's file.
func OpenLedger(path string) (*History, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	h, err := readLedger(f)
	return &h, err
}
