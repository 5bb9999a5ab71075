package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/director"
	"github.com/baton-cluster/baton/test/rig"
)

// lightLAN is the grade for scenes that last minutes.
var lightLAN = grade{name: "light", light: true, idle: 1, profiles: []string{"lan"}, leases: []time.Duration{0}}

// ballastCount sessions without a client give the spreading work: a machine that has none of them is
// beyond its tolerance.
const ballastCount = 80

// openBallast opens the ballast at the first machine.
func (w *world) openBallast(c *client) {
	for i := range ballastCount {
		s, err := c.c.Open(
			c.within(patience),
			baton.OpenOptions{ID: fmt.Sprint("ballast", i), TTL: 30 * 24 * time.Hour, Node: w.machines[0].name},
		)
		rig.Must(w.t, err)
		rig.Must(w.t, s.Detach(c.within(patience)))
	}
}

// shutDown stops a machine's node as SIGTERM does.
func (s *stage) shutDown(m *machine) {
	rig.Must(s.t, m.node.Shutdown(s.c.within(patience)))
	m.end()
}

func (s *stage) spare() *machine {
	nodes := s.status().Nodes
	return s.named(nodes[slices.IndexFunc(nodes, func(n admin.NodeStatus) bool { return !n.Voter })].Name)
}

// expectForgotten waits until a dead spare is due to be forgotten.
func (s *stage) expectForgotten() {
	s.t.Helper()
	time.Sleep(2 * replaceAfter)
	if st := s.status(); !st.Healthy || len(st.Nodes) != machinesCount-1 {
		s.t.Fatalf("healthy: %v, nodes %+v", st.Healthy, st.Nodes)
	}
}

// TestScaleInAndOut: a spare that stays away is forgotten. It joins again with its old data, or after a
// partition, and gets its share of the sessions.
func TestScaleInAndOut(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		spare := s.spare()
		id := spare.node.ID()
		s.shutDown(spare)
		s.expectForgotten()
		s.openBallast(s.c)
		spare.boot()
		s.healthy()
		time.Sleep(25 * time.Second)
		jobs, err := s.admin.Jobs(s.c.within(patience), 1)
		rig.Must(t, err)
		if n := s.find(spare); n.ID != id || n.Sessions != ballastCount/machinesCount || jobs[0].By != director.SpreadingBy {
			t.Errorf("after its return: %+v, jobs %+v", n, jobs)
		}

		s.isolate(spare)
		s.expectForgotten()
		s.net.heal()
		time.Sleep(10 * time.Second)
		if fell, why := spare.fallen(); fell {
			t.Fatalf("after the partition it has stopped: %v", why)
		}
		s.healthy()
		if v, err := s.admin.Verify(s.c.within(patience)); err != nil || !v.OK {
			t.Errorf("verify: %+v, %v", v, err)
		}
	})
}

// TestScaleInOfVoters: two of three voters stop, one right after the other, and the cluster still writes.
func TestScaleInOfVoters(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		session := s.openAt("s", s.leader(), time.Hour)
		for _, m := range []*machine{s.followers()[0], s.leader()} {
			s.shutDown(m)
		}
		s.bump(session)
	})
}

// TestRebalanceReplacesSpreading: an operator's rebalance is not refused while sessions are spread.
func TestRebalanceReplacesSpreading(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		s.openBallast(s.c)
		ctx := s.c.within(patience)
		var jobs []admin.JobInfo
		for len(jobs) == 0 {
			time.Sleep(time.Second)
			var err error
			jobs, err = s.admin.Jobs(ctx, 1)
			rig.Must(t, err)
		}
		plan, err := s.admin.Rebalance(ctx, admin.RebalanceOptions{})
		rig.Must(t, err)
		if j, err := s.admin.Job(ctx, jobs[0].Job); err != nil || j.State != "cancelled" || plan.Job == 0 {
			t.Errorf("the spreading job is %+v, the operator's %d, error %v", j, plan.Job, err)
		}
	})
}
