package nemesis

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/lab/mesh"
)

// ownedWorld is a world in which sessions move, and whose leader changes when it is isolated.
type ownedWorld struct {
	*world
	leader int
	owners [4]int
	stuck  bool // sessions have no owner
}

func (w *ownedWorld) Leader(context.Context) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.leader, nil
}

func (w *ownedWorld) Owner(_ context.Context, session int) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stuck {
		return 0, errors.New("no owner")
	}
	return w.owners[session], nil
}

func (w *ownedWorld) Migrate(_ context.Context, session, to int) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.owners[session] = to
	return nil
}

// describe returns what the links in force do to the cluster, and elects another leader if the leader is isolated.
func (w *ownedWorld) describe() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	for node := range 3 {
		var in, out, closed, lossy int
		for other := range 3 {
			to := w.links[[2]string{mesh.Node(other), mesh.Node(node)}]
			if to.Blocked {
				in++
			}
			if to.StreamLoss > 0 {
				lossy++
			}
			if to.Closed&mesh.MgmtPort != 0 {
				closed++
			}
			if w.links[[2]string{mesh.Node(node), mesh.Node(other)}].Blocked {
				out++
			}
		}
		switch {
		case !slices.Contains(w.owners[:], node):
		case in+out == 4 && node == w.leader:
			w.leader = (node + 1) % 3
			return "leader isolated"
		case in+out == 4:
			return "owner isolated"
		case in == 2 || out == 2:
			return "one way"
		case closed == 2:
			return "port closed"
		case lossy == 2 && node == w.leader:
			return "lossy leader"
		}
	}
	return "something else"
}

// TestEachDefaultRunHasTheOpening carries out default plans after a setup that takes longer than their first faults.
func TestEachDefaultRunHasTheOpening(t *testing.T) {
	const setup, warm = 20 * time.Second, 3 * time.Second
	want := []string{"leader isolated", "owner isolated", "one way", "port closed", "lossy leader"}
	for seed := range uint64(300) {
		synctest.Test(t, func(t *testing.T) {
			length := []time.Duration{time.Second, 30 * time.Second, time.Minute}[seed%3]
			w := &ownedWorld{world: newWorld(), leader: int(seed / 3 % 3)}
			r := runner(w.world)
			r.World = w
			var got []string
			r.DemandService = func(_ context.Context, f Fault, since int64) {
				if !f.Opening {
					return
				}
				got = append(got, w.describe())
				if time.Duration(since) < setup+warm || time.Duration(r.Now()-since) < openingFor {
					t.Errorf("seed %d: %v was alone from %v to %v", seed, f, time.Duration(since), time.Duration(r.Now()))
				}
				time.Sleep(time.Duration(seed%7) * time.Second)
			}
			time.Sleep(setup)
			err := r.Run(t.Context(), DefaultPlan(seed, length, warm, 3, Kinds), length)
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("seed %d, %v: %q, %v", seed, length, got, err)
			}
			w.whole(t)
		})
	}
}

func TestOpeningWithoutATargetFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &ownedWorld{world: newWorld(), stuck: true}
		r := runner(w.world)
		r.World = w
		if r.Run(t.Context(), DefaultPlan(1, time.Minute, 0, 3, Kinds), time.Minute) == nil || w.cut > 0 {
			t.Errorf("no error, or %d links were cut", w.cut)
		}
	})
}

// TestServiceIsDemandedOfALoneFault: a fault lasts while service is awaited, and the rest of the plan moves.
func TestServiceIsDemandedOfALoneFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const s = time.Second
		r := runner(newWorld())
		demands := map[Kind]time.Duration{}
		r.DemandService = func(_ context.Context, f Fault, since int64) {
			demands[f.Kind] = time.Duration(since)
			time.Sleep(10 * s)
		}
		spans := make(chan Span, 10)
		r.Did = func(s Span) { spans <- s }
		_ = r.Run(t.Context(), []Fault{
			{At: 0, For: 3 * s, Kind: Jobs},
			{At: 1 * s, For: 1 * s, Kind: Kill, Target: "n1"},
			{At: 3 * s, For: 2 * s, Kind: Pause, Target: "n1"}, // ends while n2 is isolated
			{At: 4 * s, For: 2 * s, Kind: Isolate, Target: "n2"},
			{At: 7 * s, For: 1 * s, Kind: Flap, Target: "n3"}, // has parts that hit a minority
			{At: 9 * s, For: 1 * s, Kind: Ring},
		}, 11*s)
		if want := (map[Kind]time.Duration{Kill: 1 * s, Isolate: 15 * s}); !maps.Equal(demands, want) {
			t.Errorf("demands %v, want %v", demands, want)
		}
		close(spans)
		want := map[Kind][2]time.Duration{
			Kill:    {1 * s, 12 * s},
			Pause:   {13 * s, 15 * s},
			Isolate: {14 * s, 26 * s},
			Flap:    {27 * s, 28 * s},
			Ring:    {29 * s, 30 * s},
		}
		for span := range spans {
			if got := ([2]time.Duration{time.Duration(span.From), time.Duration(span.To)}); span.Kind != Jobs && got != want[span.Kind] {
				t.Errorf("%s lasted %v, want %v", span.Kind, got, want[span.Kind])
			}
		}
	})
}

// TestEachFaultOfAMinorityDemandsService: the fault is still in force during the demand.
func TestEachFaultOfAMinorityDemandsService(t *testing.T) {
	for _, kind := range Kinds {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld()
			r := runner(w)
			demanded := false
			r.DemandService = func(context.Context, Fault, int64) {
				demanded = true
				if len(w.leftBehind()) == 0 {
					t.Errorf("%s is over", kind)
				}
			}
			_ = r.Run(t.Context(), []Fault{{For: time.Second, Kind: kind, Target: "n1", Ports: mesh.UserPort}}, time.Minute)
			if demanded != kind.hitsMinority() {
				t.Errorf("%s: demanded %v", kind, demanded)
			}
		})
	}
}

func TestPlansCloseEachPortInEachWay(t *testing.T) {
	ways := map[Fault]bool{}
	for seed := range uint64(50) {
		for _, f := range Plan(seed, 15*time.Minute, 0, 3, Kinds) {
			if f.Kind.closesPorts() {
				ways[Fault{Kind: f.Kind, Ports: f.Ports, NewOnly: f.NewOnly}] = true
			}
		}
	}
	if len(ways) != 3*3*2 {
		t.Errorf("%d ways", len(ways))
	}
}
