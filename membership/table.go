package membership

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// State is a member's state as this node sees it.
type State string

const (
	Alive State = "alive"
	// Suspect: gossip still considers the member alive, but this node's probes
	// have had no direct response for more than a round.
	Suspect State = "suspect"
	Dead    State = "dead"
	// Left: the member announced that it was leaving.
	Left State = "left"
)

// Member is one node as gossip sees it.
type Member struct {
	ID   string
	Name string
	Addr string // management host:port
	// State is the member's state as this node sees it.
	State State
	// LastSeen is when the member last responded directly to this node, joined or
	// left. It is for display only.
	LastSeen time.Time
}

// entry is the table's record of one member.
type entry struct {
	meta
	state State         // Alive, Dead or Left
	seen  time.Duration // monotonic time at which the member was last seen
	wall  time.Time
	// ip is the address that memberlist sends packets to. moved, if set, is the
	// different address that the member's host name now resolves to.
	ip, moved string
	// sinceBoot is the member's wall clock minus this node's boot-time clock; 0:
	// unknown.
	sinceBoot time.Duration
}

// table holds the members by id. memberlist forgets dead members after a while,
// but the table keeps them if they belong to the cluster, because callers
// distinguish "dead" from "unknown".
//
// table is memberlist's delegate. The delegate methods run under memberlist's
// lock, so they only record the event and never call memberlist.
type table struct {
	self       string
	clock      env.Clock
	probeEvery time.Duration
	clusterID  func() []byte
	local      func() meta // returns this node's metadata
	changed    func()      // called after each change; must not block

	mu      sync.Mutex
	members map[string]*entry
}

// list returns copies of the members, sorted by id.
func (t *table) list() []Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.clock.Now()
	out := make([]Member, 0, len(t.members))
	for id, e := range t.members {
		m := Member{ID: id, Name: e.name, Addr: e.addr, State: e.state, LastSeen: e.wall}
		if id == t.self {
			m.LastSeen = t.clock.Wall()
		} else if e.state == Alive && now-e.seen > t.suspectAfter() {
			m.State = Suspect
		}
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// suspectAfter returns how long a member may be silent before it is shown as Suspect: a round
// of probes, in which each other member has its turn, plus the time for one probe to fail.
// t.mu is held.
func (t *table) suspectAfter() time.Duration {
	return time.Duration(len(t.members)+1) * t.probeEvery
}

func (t *table) alive(id string) (alive, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, known := t.members[id]
	return known && e.state == Alive, known
}

// addr returns the member's advertised address, or "" if it is unknown.
func (t *table) addr(id string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.members[id]; e != nil {
		return e.addr
	}
	return ""
}

// packetAddr returns the address for packets to a member: addr, unless its host
// name now resolves elsewhere.
func (t *table) packetAddr(id, addr string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.members[id]; e != nil && e.moved != "" && e.ip == addr {
		return e.moved
	}
	return addr
}

// setResolved records the addresses that a member's host name now resolves to.
func (t *table) setResolved(id string, addrs []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.members[id]
	switch {
	case e == nil:
	case slices.Contains(addrs, e.ip):
		e.moved = ""
	default:
		e.moved = addrs[0]
	}
}

// setState records a member's state and meta. An unreadable meta is ignored.
func (t *table) setState(n *memberlist.Node, state State) {
	m, err := decodeMeta(n.Meta)
	t.mu.Lock()
	e := t.members[n.Name]
	if e == nil {
		t.evictDeadIfFull()
		e = &entry{}
		t.members[n.Name] = e
	}
	if err == nil {
		e.meta = m
	}
	if state == Dead && e.leaving {
		state = Left
	}
	if e.ip != n.Address() {
		e.ip, e.moved = n.Address(), ""
	}
	e.state = state
	e.seen, e.wall = t.clock.Now(), t.clock.Wall()
	t.mu.Unlock()
	t.changed()
}

// evictDeadIfFull evicts the member that has been dead longest, if the table is full.
// t.mu is held.
func (t *table) evictDeadIfFull() {
	if len(t.members) < membersMax {
		return
	}
	var oldest string
	for id, e := range t.members {
		if e.state == Alive {
			continue
		}
		if o := t.members[oldest]; o == nil || e.seen < o.seen || e.seen == o.seen && id < oldest {
			oldest = id
		}
	}
	delete(t.members, oldest)
}

// goneAfter is how long replaced or removed members stay in the table.
const goneAfter = 10 * time.Minute

// forgetGone deletes the members that have been dead or left for goneAfter. It
// keeps a member whose address is in peers, unless a live member now has that
// address.
func (t *table) forgetGone(peers []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	missed := map[string]bool{}
	for _, addr := range peers {
		missed[addr] = true
	}
	for _, e := range t.members {
		if e.state == Alive {
			delete(missed, e.addr)
		}
	}
	now := t.clock.Now()
	maps.DeleteFunc(t.members, func(_ string, e *entry) bool {
		return e.state != Alive && now-e.seen > goneAfter && !missed[e.addr]
	})
}

// NotifyJoin is called when a member joins or comes back.
func (t *table) NotifyJoin(n *memberlist.Node) { t.setState(n, Alive) }

// NotifyUpdate is called when a member's meta changes.
func (t *table) NotifyUpdate(n *memberlist.Node) { t.setState(n, Alive) }

// NotifyLeave is called when a member dies or leaves.
func (t *table) NotifyLeave(n *memberlist.Node) { t.setState(n, Dead) }

// NotifyAlive rejects members that are malformed, belong to another cluster or
// exceed membersMax. After an error, memberlist ignores the alive message.
func (t *table) NotifyAlive(n *memberlist.Node) error {
	m, err := decodeMeta(n.Meta)
	if err != nil {
		return err
	}
	if n.Name == "" || len(n.Name) > idBytesMax {
		return wire.Errorf(wire.Code_BAD_REQUEST, "a node id has 1 to %d bytes", idBytesMax)
	}
	if ours := t.clusterID(); len(ours) > 0 && m.cluster != "" && m.cluster != string(ours) {
		return wire.Errorf(wire.Code_WRONG_CLUSTER, "%s at %s belongs to cluster %x, this node to %x", m.name, m.addr, m.cluster, ours)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.members[n.Name] != nil || len(t.members) < membersMax {
		return nil
	}
	for _, e := range t.members {
		if e.state != Alive {
			return nil
		}
	}
	return wire.Errorf(wire.Code_TOO_MANY, "there are %d members already", membersMax)
}

// NotifyPingComplete is called when a member responds to this node's probe.
func (t *table) NotifyPingComplete(n *memberlist.Node, rtt time.Duration, payload []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.members[n.Name]; e != nil {
		e.seen, e.wall = t.clock.Now(), t.clock.Wall()
		t.recordClock(e, rtt, payload)
	}
}

// AckPayload returns this node's wall clock for probe responses: see
// clockAhead.
func (t *table) AckPayload() []byte {
	wall, _ := t.clock.Wall().UTC().MarshalBinary()
	return wall
}

// NodeMeta returns this node's meta. Config's limits keep it below memberlist's
// limit of 512 bytes.
func (t *table) NodeMeta(int) []byte { return t.local().encode() }

// The other memberlist messages are unused: nodes exchange data through rpcnet
// or the log.

func (t *table) NotifyMsg([]byte)                {}
func (t *table) GetBroadcasts(_, _ int) [][]byte { return nil }
func (t *table) LocalState(bool) []byte          { return nil }
func (t *table) MergeRemoteState([]byte, bool)   {}
