package sim

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

var zones = []string{"a", "b", "c"}

// zoneOutage is long enough for a spare to get the vote of a voter that is cut off.
const zoneOutage = 2 * replaceAfter

// TestZonesOfFiveNodes: the first three nodes, which vote at first, are in two zones.
func TestZonesOfFiveNodes(t *testing.T) {
	loseEachZone(t, func(w *world) {
		w.addMachine(&machine{w: w, name: "n5", ip: "127.0.1.5"})
		for i, zone := range []string{"a", "a", "b", "b", "c"} {
			w.machines[i].zone = zone
		}
	}, func(*stage) {})
}

func TestZonesOfTwoCells(t *testing.T) {
	spread := func(machines []*machine) []*machine {
		for i, m := range machines {
			m.zone = zones[i]
		}
		return machines
	}
	loseEachZone(t, func(w *world) { w.machines = spread(w.machines[:cellSize]) }, func(s *stage) {
		s.startAll(spread(s.planCell("b")))
		s.changeCells("balance", s.admin.BalanceCells)
	})
}

// loseEachZone cuts off each zone in turn under load, replaces all machines, and cuts off each zone again.
func loseEachZone(t *testing.T, prepare func(*world), grow func(*stage)) {
	if testing.Short() {
		t.Skip("make search runs it")
	}
	for _, seed := range parseSeeds(t, setting(envSeeds, seedDefault)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			preparedScene(t, seed, lightLAN, prepare, func(s *stage) {
				grow(s)
				ledgers, secrets := s.load()
				for _, zone := range zones {
					s.loseZone(zone, ledgers)
				}
				for i, m := range s.machines {
					m.stop(false)
					rig.Must(t, os.RemoveAll(filepath.Join(s.dir, m.name)))
					m.disk = newSimDisk(seed+uint64(i)<<40, s.count, m.die, m.violation)
					s.startAll([]*machine{m})
					s.healthy()
				}
				for _, zone := range zones {
					s.loseZone(zone, ledgers)
				}
				s.settle(nil, s.admin, ledgers, secrets)
				t.Log(s.result(ledgers))
			})
		})
	}
}

// loseZone cuts a zone off from all other hosts, checks that all sessions are written meanwhile, and repairs it.
func (s *stage) loseZone(zone string, ledgers map[string]*ledger) {
	s.countFault("lost-zone")
	if st := s.status(); !st.SurvivesZoneLoss {
		s.t.Fatalf("the healthy cluster would not survive the loss of %v", st.CriticalZones)
	}
	s.note("zone %s is cut off", zone)
	n := &nemesis{w: s.world}
	for _, m := range s.machines {
		if m.zone == zone {
			n.between(m, slices.DeleteFunc(append(n.hosts(m), adminIP), func(ip string) bool {
				return slices.ContainsFunc(s.machines, func(o *machine) bool { return o.ip == ip && o.zone == zone })
			}), true, true, true)
		}
	}
	for end := time.Now().Add(zoneOutage); time.Now().Before(end); {
		before := map[*ledger]int64{}
		for i := range sessionsCount {
			l := ledgers[fmt.Sprint("s", i)]
			before[l] = l.floor()
		}
		time.Sleep(callTime)
		for l, count := range before {
			if l.floor() <= count+1 { // one call may have been on its way
				s.violation("%s was not written for %v without zone %s", l.id, callTime, zone)
			}
		}
	}
	if s.status().SurvivesZoneLoss {
		s.t.Errorf("without zone %s, status says that the loss of another is survived", zone)
	}
	s.net.heal()
	s.healthy()
}

// TestVoteReturnsToItsZone: a spare in another zone holds the vote only while its own zone is away.
func TestVoteReturnsToItsZone(t *testing.T) {
	preparedScene(t, 1, lightLAN, func(w *world) {
		for i, zone := range []string{"a", "a", "b", "c"} {
			w.machines[i].zone = zone
		}
	}, func(s *stage) {
		expect := func(critical ...string) {
			t.Helper()
			if st := s.status(); !slices.Equal(st.CriticalZones, critical) || st.SurvivesZoneLoss != (critical == nil) {
				t.Fatalf("critical zones %v, want %v: %+v", st.CriticalZones, critical, st.Nodes)
			}
		}
		expect()
		s.machines[3].stop(true)
		time.Sleep(zoneOutage)
		expect("a")
		s.machines[3].boot()
		s.healthy()
		expect()
	})
}
