package sim

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// A row of the table names its machines by their places in stage.byRole, because a fault may change the leader.
type blockageRow struct {
	node, other int // other is -1 for a blockage of the whole node
	dir         direction
}

// listBlockageRows returns each node and each link of a cluster, in each direction. The last machine does not vote.
// With few, one follower stands for all, and links are blocked in one direction at a time.
func listBlockageRows(machines int, few bool) (rows []blockageRow) {
	isSkipped := func(node, other int) bool {
		return few && (node > 1 && node < machines-1 || other > node+1 && other < machines-1)
	}
	for node := range machines {
		for _, dir := range directions {
			if !isSkipped(node, -1) {
				rows = append(rows, blockageRow{node, -1, dir})
			}
			for other := node + 1; other < machines; other++ {
				if !isSkipped(node, other) && (!few || dir != bothWays) {
					rows = append(rows, blockageRow{node, other, dir})
				}
			}
		}
	}
	return rows
}

// blockageScene is a cluster and a kind of rule, with which the rows are tried one after the other.
type blockageScene struct {
	voters  int
	ports   portSet
	newOnly bool
}

func (b blockageScene) isFixed() bool { return b == blockageScene{3, bothPorts, false} }

// TestServiceDuringEachBlockage is the table for P11. make sim-tables runs all of it.
func TestServiceDuringEachBlockage(t *testing.T) {
	var scenes []blockageScene
	for _, voters := range []int{3, 5} {
		for _, ports := range portSets {
			scenes = append(scenes, blockageScene{voters, ports, false}, blockageScene{voters, ports, true})
		}
	}
	for _, scene := range selectRows(t, scenes, 1, blockageScene.isFixed) {
		t.Run(fmt.Sprintf("voters=%d/ports=%s/newOnly=%v", scene.voters, scene.ports, scene.newOnly), func(t *testing.T) {
			sceneOfVoters(t, scene.voters, scene.play)
		})
	}
}

func (scene blockageScene) play(s *stage) {
	few := listBlockageRows(len(s.machines), true)
	rows := selectRows(s.t, listBlockageRows(len(s.machines), false), 4, func(row blockageRow) bool { return slices.Contains(few, row) })
	probe := s.newServiceProbe(s.c)
	var longest time.Duration
	for _, row := range rows {
		machines := s.byRole()
		b := blockage{node: machines[row.node], dir: row.dir, ports: scene.ports, newOnly: scene.newOnly}
		if row.other >= 0 {
			b.other = machines[row.other]
		}
		s.countFault("blockage")
		longest = max(longest, s.checkBlockage(probe, b))
		if s.t.Failed() || s.violated() {
			return
		}
	}
	s.t.Logf("%d blockages; the longest wait was %v", len(rows), longest.Round(time.Millisecond))
}

// With a lease that is short for its profile, the followers stop renewing before the leader has noticed that nobody can
// dial it.
func TestUnreachableLeaderFencesNobody(t *testing.T) {
	for _, lease := range []time.Duration{250 * time.Millisecond, time.Second} {
		g := lightLAN
		g.profiles = []string{"wan"}
		g.leases = []time.Duration{lease}
		gradedSceneOfVoters(t, g, 3, func(s *stage) {
			s.checkBlockage(s.newServiceProbe(s.c), blockage{node: s.leader(), dir: inbound, ports: bothPorts})
		})
	}
}

// A stream that stayed in its tunnel would wait for a later blockage of the management port to end.
func TestRelayLeavesItsTunnel(t *testing.T) {
	sceneOfVoters(t, 3, func(s *stage) {
		j := s.newServiceProbe(s.c)
		rig.Must(s.t, j.place(s.admin))
		owner, relay := s.followers()[0], s.followers()[1]
		relayed, closeRelayed := s.pathOfNewClient("a relayed client", 2, relay, true)
		defer closeRelayed()
		s.demandServiceDuring(j, []writePath{relayed}, blockage{node: owner, dir: inbound, ports: userPort})
		s.demandServiceDuring(j, []writePath{relayed}, blockage{node: relay, other: owner, dir: bothWays, ports: mgmtPort})
	})
}

// A client takes a relay that acknowledges its packets for a slow owner, so a relay that is cut off must send it away.
func TestCutOffRelaySendsItsClientsAway(t *testing.T) {
	g := lightLAN
	g.light = false // only real QUIC shows the fault
	gradedSceneOfVoters(t, g, 3, func(s *stage) {
		j := s.newServiceProbe(s.c)
		rig.Must(s.t, j.place(s.admin))
		owner, relays := s.leader(), s.followers()
		c, err := baton.Dial(s.c.within(patience), baton.ClientConfig{
			Addrs: []string{relays[0].user(), relays[1].user()}, RelayOnly: true,
			PKI: s.pki(), Network: s.host(s.c.ip(2)), Clock: clock{start: s.start, rate: 1},
		})
		rig.Must(s.t, err)
		defer func() { _ = c.Close() }()
		wit := j.witnesses[slices.Index(s.machines, owner)]
		wit.session, err = c.Resume(s.c.within(patience), wit.id, wit.session.Secret())
		rig.Must(s.t, err)
		j.witnesses = []witness{wit}
		for _, relay := range relays { // the client has chosen one of them
			s.demandServiceDuring(j, pathsVia(owner), blockage{node: relay, other: owner, dir: outbound, ports: bothPorts})
			s.healthy()
		}
	})
}

func (s *stage) demandServiceDuring(j *serviceProbe, paths []writePath, b blockage) {
	s.block(b)
	failures, _ := j.demandService(paths, s.serviceTime())
	for _, failure := range failures {
		s.t.Errorf("%v: %s", b, failure)
	}
	s.net.heal()
}

// sceneOfVoters is a scene with the given number of voters, and one node that never votes.
func sceneOfVoters(t *testing.T, voters int, play func(s *stage)) {
	g := lightLAN
	if name := setting(envGrade, ""); name != "" {
		g.light = grades[name].light
	}
	g.profiles = []string{setting("BATON_SIM_PROFILE", "lan")}
	gradedSceneOfVoters(t, g, voters, play)
}

func gradedSceneOfVoters(t *testing.T, g grade, voters int, play func(s *stage)) {
	preparedScene(t, firstSeed(t), g, func(w *world) {
		for i := len(w.machines); i <= voters; i++ {
			w.addMachine(&machine{w: w, name: fmt.Sprintf("n%d", i+1), ip: fmt.Sprintf("127.0.1.%d", i+1)})
		}
		w.configure = func(m *machine, cfg *server.Config) {
			cfg.TargetVoters = voters
			if cfg.NonVoter = m == w.machines[voters]; cfg.NonVoter {
				cfg.Expect = 0
			}
		}
	}, play)
}

// byRole returns the leader, then the followers, and then the machines that do not vote.
func (s *stage) byRole() []*machine {
	machines := append([]*machine{s.leader()}, s.followers()...)
	for _, m := range s.machines {
		if !slices.Contains(machines, m) {
			machines = append(machines, m)
		}
	}
	return machines
}

// checkBlockage demands service during a blockage, and then heals it. It returns the longest wait of a write.
func (s *stage) checkBlockage(j *serviceProbe, b blockage) time.Duration {
	rig.Must(s.t, j.place(s.admin))
	time.Sleep(2 * time.Second) // a new incarnation is fenced only when it has had time to renew its lease
	via := s.machines[slices.IndexFunc(s.machines, func(m *machine) bool { return !b.involves(m) })]
	observer := s.adminOf(via)
	defer func() { _ = observer.Close() }()
	before := s.statusAt(observer)
	relay := via
	if b.other != nil && (b.ports == userPort || !b.involves(s.named(before.Leader))) {
		relay = b.node // it stays in service, and a page has no reason to leave it
	}
	relayed, closeRelayed := s.pathOfNewClient("a client that "+relay.name+" relays", 2, relay, true)
	defer closeRelayed()
	for _, wit := range j.witnesses {
		rig.Must(s.t, relayed.write(s.c.within(patience), wit))
	}

	s.block(b)
	late, closeLate := s.pathOfNewClient("a new client", 3, via, false)
	defer closeLate()
	paths := append(pathsVia(via), relayed, late, pathOfNewSessions(s.other))
	failures, longest := j.demandService(paths, s.serviceTime())
	settled := s.statusAt(observer)
	later, _ := j.demandService(paths, s.serviceTime())
	after := s.statusAt(observer)
	s.t.Logf(
		"%v (%s leads): longest wait %v, %d elections, fenced %v",
		b,
		before.Leader,
		longest,
		after.Term-before.Term,
		listFenced(before, after),
	)
	for _, failure := range append(failures, later...) {
		s.t.Errorf("%v: %s", b, failure)
	}
	if after.Term != settled.Term || !slices.EqualFunc(settled.Nodes, after.Nodes, isSameIncarnation) {
		s.t.Errorf("%v: fences or elections go on: term %d after %d, nodes %+v", b, after.Term, settled.Term, after.Nodes)
	}
	s.checkVerdicts(b, before, after)
	s.checkBrokenLinks(b, observer)
	s.net.heal()
	s.healthy()
	return longest.took
}

func (s *stage) statusAt(a *admin.Client) admin.Status {
	st, err := a.Status(s.c.within(patience))
	rig.Must(s.t, err)
	return st
}

// dialVia returns a client on the host with the given number, which knows only the node via. The caller closes it.
func (s *stage) dialVia(host int, via *machine, relayOnly bool) *baton.Client {
	c, err := baton.Dial(s.c.within(patience), baton.ClientConfig{
		Addrs: []string{
			via.user(),
		},
		RelayOnly: relayOnly,
		PKI:       s.pki(),
		Network:   s.host(s.c.ip(host)),
		Clock:     clock{start: s.start, rate: 1},
	})
	rig.Must(s.t, err)
	return c
}

// pathOfNewClient returns the path of a client from dialVia.
func (s *stage) pathOfNewClient(name string, host int, via *machine, relayOnly bool) (path writePath, end func()) {
	c := s.dialVia(host, via, relayOnly)
	sessions := make([]*baton.Session, len(s.machines))
	write := func(ctx context.Context, wit witness) (err error) {
		i := slices.Index(s.machines, wit.home)
		if sessions[i] == nil {
			if sessions[i], err = c.Resume(ctx, wit.id, wit.session.Secret()); err != nil {
				return err
			}
		}
		_, err = sessions[i].Put(ctx, "newcomer", nil)
		return err
	}
	return writePath{name, write}, func() { _ = c.Close() }
}

func isSameIncarnation(a, b admin.NodeStatus) bool {
	return a.Incarnation == b.Incarnation && (a.State == "fenced") == (b.State == "fenced")
}

// listFenced returns the names of the nodes that were fenced between two statuses.
func listFenced(before, after admin.Status) (names []string) {
	for i, n := range after.Nodes {
		if !isSameIncarnation(before.Nodes[i], n) {
			names = append(names, n.Name)
		}
	}
	return names
}

// checkVerdicts checks whom the cluster has blamed for a blockage, and that exactly those nodes are not ready.
func (s *stage) checkVerdicts(b blockage, before, after admin.Status) {
	fenced := listFenced(before, after)
	hitsLog := b.ports != userPort && (b.other == nil || b.involves(s.named(before.Leader)))
	if len(fenced) > 1 || len(fenced) == 1 && (!hitsLog || !b.involves(s.named(fenced[0]))) {
		s.t.Errorf("%v: %v fenced", b, fenced)
	}
	if after.Term != before.Term && (!hitsLog || b.node.name != before.Leader) {
		s.t.Errorf("%v: %d elections", b, after.Term-before.Term)
	}
	for _, n := range after.Nodes {
		if faults := s.named(n.Name).running().Faults(); (len(faults) > 0) != (n.State == "fenced") {
			s.t.Errorf("%v: %s is %s, and has the faults %v", b, n.Name, n.State, faults)
		}
	}
}

// namedWithin is how soon a status names a broken link. An idle connection takes that long to time out.
const namedWithin = 30 * time.Second

// checkBrokenLinks checks that the status names links that b blocks, and no others.
func (s *stage) checkBrokenLinks(b blockage, observer *admin.Client) {
	// An open connection hides a blockage of new ones, and a node from which nothing arrives counts as down. A user port
	// is tested only by relays, of which the table has some to each node.
	mustBeNamed := !b.newOnly && (b.other != nil || b.dir != bothWays)
	if b.ports == userPort {
		mustBeNamed = !b.newOnly && b.other == nil && b.dir != outbound
	}
	st := s.statusAt(observer)
	for end := time.Now().Add(namedWithin); mustBeNamed && len(st.BrokenLinks) == 0 && time.Now().Before(end); st = s.statusAt(observer) {
		time.Sleep(time.Second)
	}
	if mustBeNamed && (st.Healthy || len(st.BrokenLinks) == 0) {
		s.t.Errorf("%v: the status names no link", b)
	}
	for _, l := range st.BrokenLinks {
		from, to := s.named(l.From), s.named(l.To)
		// A relay sends from the user port, so a rule that drops all packets to that port also drops the responses.
		if !b.blocks(from, to, portSet(l.Port)) && (l.Port != admin.PortUser || !b.blocks(to, from, userPort)) {
			s.t.Errorf("%v: the status says that %v", b, l)
		}
	}
}

// blocks reports whether b drops the dials of one machine to a port of another.
func (b blockage) blocks(from, to *machine, port portSet) bool {
	isOther := func(m *machine) bool { return b.other == nil || m == b.other }
	return (b.ports == port || b.ports == bothPorts) &&
		(b.dir != outbound && to == b.node && isOther(from) || b.dir != inbound && from == b.node && isOther(to))
}
