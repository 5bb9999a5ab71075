package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/rig"
)

// impairment is a fault under which a node half works. It changes the node's links with the other nodes, or its disk.
type impairment struct {
	name  string
	link  func(*link)
	syncs time.Duration
	// mild is set if the cluster may bear the fault without naming the node.
	mild bool
}

func withLoss(share float64) func(*link)    { return func(l *link) { l.loss = share } }
func withDelay(d time.Duration) func(*link) { return func(l *link) { l.delay = d } }

var impairments = []impairment{
	{name: "loss10", link: withLoss(0.1), mild: true},
	{name: "loss30", link: withLoss(0.3)},
	{name: "delay150ms", link: withDelay(150 * time.Millisecond), mild: true},
	{name: "delay350ms", link: withDelay(350 * time.Millisecond)},
	{name: "delay800ms", link: withDelay(800 * time.Millisecond)},
	{name: "delay2s", link: withDelay(2 * time.Second)},
	{name: "large", link: func(l *link) { l.segmentBytesMax = 1400 }},
	{name: "syncs500ms", syncs: 500 * time.Millisecond},
	{name: "syncs1500ms", syncs: 1500 * time.Millisecond},
}

// impair begins an impairment of m. dir selects the packets that m receives, those that it sends, or both.
func (w *world) impair(m *machine, fault impairment, dir direction) {
	w.countFault(fault.name)
	w.note("impair %s: %s, direction %s", m.name, fault.name, dir)
	switch {
	case fault.link == nil:
		m.disk.slowDown(fault.syncs)
	case dir == inbound:
		w.shapeAround(m, fault.link, keepLink)
	case dir == outbound:
		w.shapeAround(m, keepLink, fault.link)
	default:
		w.shapeAround(m, fault.link, fault.link)
	}
}

type impairmentRow struct {
	voters int
	role   string
	fault  impairment
	dir    direction
}

func (r impairmentRow) String() string {
	return fmt.Sprintf("voters=%d/role=%s/fault=%s/dir=%s", r.voters, r.role, r.fault.name, r.dir)
}

func listImpairmentRows() (rows []impairmentRow) {
	for _, voters := range []int{3, 5} {
		for _, role := range []string{"leader", "follower"} {
			for _, fault := range impairments {
				for _, dir := range directions {
					if fault.link != nil || dir == bothWays {
						rows = append(rows, impairmentRow{voters, role, fault, dir})
					}
				}
			}
		}
	}
	return rows
}

var shortImpairmentRows = []string{
	"voters=3/role=leader/fault=large/dir=both",
	"voters=3/role=leader/fault=delay350ms/dir=both",
	"voters=3/role=follower/fault=syncs500ms/dir=both",
}

// isFixed reports whether each run has the row. Without -short, that is each impairment of both roles, and a leader that
// loses packets in one direction.
func (r impairmentRow) isFixed() bool {
	if testing.Short() {
		return slices.Contains(shortImpairmentRows, r.String())
	}
	isLossyLeader := r.role == "leader" && strings.HasPrefix(r.fault.name, "loss")
	return r.voters == 3 && (r.dir == bothWays || isLossyLeader)
}

// TestServiceDuringEachImpairment continues the table of TestServiceDuringEachBlockage with nodes that half work. Each row
// has a cluster of its own, so -run can select it.
func TestServiceDuringEachImpairment(t *testing.T) {
	for _, row := range selectRows(t, listImpairmentRows(), 2, impairmentRow.isFixed) {
		t.Run(row.String(), func(t *testing.T) {
			sceneOfVoters(t, row.voters, func(s *stage) { s.checkImpairment(row) })
		})
	}
}

// checkImpairment demands service during an impairment, checks whom the cluster blames, and then heals it.
func (s *stage) checkImpairment(row impairmentRow) {
	j := s.placedServiceProbe()
	time.Sleep(2 * time.Second) // a new incarnation is fenced only when it has had time to renew its lease
	machines := s.byRole()
	victim, via := machines[1], machines[2]
	if row.role == "leader" {
		victim = machines[0]
	}
	observer := s.adminOf(via)
	defer func() { _ = observer.Close() }()
	relayed, closeRelayed := s.pathOfNewClient("a client that "+via.name+" relays", 2, via, true)
	defer closeRelayed()
	for _, wit := range j.witnesses {
		rig.Must(s.t, relayed.write(s.c.within(patience), wit))
	}
	if row.fault.syncs > 0 {
		// A slow disk is named when its replica stays behind. The paths below write in one burst each second, and
		// between two bursts the replica can catch up.
		defer s.keepWriting(s.openAt("steady", via, time.Hour), 100*time.Millisecond, s.serviceTime())()
	}
	before := s.statusAt(observer)

	s.impair(victim, row.fault, row.dir)
	late, closeLate := s.pathOfNewClient("a new client", 3, via, false)
	defer closeLate()
	paths := append(pathsVia(via), relayed, late, pathOfLargeValues, pathOfNewSessions(s.other))
	failures, longest := j.demandService(paths, 2*s.serviceTime())
	after := s.statusAt(observer)
	fenced, elections := listFenced(before, after), after.Term-before.Term
	s.t.Logf("%s is impaired: longest wait %v, %d elections, fenced %v", victim.name, longest, elections, fenced)
	for _, failure := range failures {
		s.t.Error(failure)
	}
	if slices.ContainsFunc(fenced, func(name string) bool { return name != victim.name }) {
		s.t.Errorf("healthy nodes are among the fenced: %v", fenced)
	}
	if elections > 0 && row.role != "leader" {
		s.t.Errorf("a follower has caused %d elections", elections)
	}
	s.checkBlame(after, victim, row.fault)
	s.net.heal()
	victim.disk.slowDown(0)
	s.healthy()
}

// checkBlame checks that all nodes but the victim are ready. Unless the fault is mild, st must name the victim, which must
// not lead.
func (s *stage) checkBlame(st admin.Status, victim *machine, fault impairment) {
	othersAreReady := func() error {
		for _, m := range s.machines {
			if faults := m.running().Faults(); m != victim && len(faults) > 0 {
				return fmt.Errorf("%s is healthy, and has the faults %v", m.name, faults)
			}
		}
		return nil
	}
	if fault.mild && st.Leader == victim.name {
		// One of the leader's connections may stall for seconds. That follower is then truly behind, but must not stay so.
		s.await(patience, "readiness of the followers", othersAreReady)
	} else if err := othersAreReady(); err != nil {
		s.t.Error(err)
	}
	if fault.mild {
		return
	}
	if why := st.WhyUnhealthy(len(s.machines)); st.Healthy || !strings.Contains(why, victim.name) {
		s.t.Errorf("the status does not name %s: healthy %v, %s", victim.name, st.Healthy, why)
	}
	if st.Leader == victim.name {
		s.t.Errorf("%s still leads", victim.name)
	}
}
