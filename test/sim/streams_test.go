package sim

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/restore"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/talk"
)

// streamsSettle is how long the streams of a healed cluster may take to close: the absence of their clients, and the
// retries of their tasks.
const streamsSettle = 7 * time.Minute

// openTalks opens sessions for streams; see package talk. Some readers pause for longer than a client may be away.
func (w *world) openTalks(sessions, heavyOf int) *talk.Load {
	plan := talk.Plan{GapMax: time.Second, PauseMax: 3 * wire.StreamAbsenceMax / 2, HeavyOf: heavyOf, Abandon: true}
	for i := range sessions {
		plan.Sessions = append(plan.Sessions, fmt.Sprint("talk-", i))
	}
	l, err := talk.Open(w.clients[0].within(patience), w.clients[0].c, plan)
	rig.Must(w.t, err)
	return l
}

// loadTalks lets each client run streams until it stops.
func (w *world) loadTalks(sessions int) *talk.Load {
	l := w.openTalks(sessions, 200)
	for _, c := range w.clients {
		c.run(func(rng *rand.Rand) {
			for c.pause(rng, 4*time.Second) {
				w.report(l.Visit(c.ctx, c.c, rng))
			}
		})
	}
	return l
}

func (w *world) report(f checker.Findings) {
	for _, v := range f.Violations {
		w.violation("%s", v)
	}
}

// settleTalks checks all streams in a healed cluster, after the last visit.
func (w *world) settleTalks(l *talk.Load, a *admin.Client) talk.Counts {
	c := w.newClient(len(w.clients))
	r, err := l.Settle(c.within(streamsSettle), c.c, a)
	if err != nil {
		w.violation("streams: %v", err)
	}
	for _, f := range r.Findings {
		w.report(f)
	}
	return r.Counts
}

// visitDuring begins visits of both clients, calls disturb, and waits until all visits have ended. Nothing happens to
// the cluster after disturb, so no later attachment can revive a stream that has stalled.
func (s *stage) visitDuring(l *talk.Load, rng *rand.Rand, what string, disturb func()) {
	const visitsEach = 4
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var visits sync.WaitGroup
	for _, c := range slices.Repeat([]*client{s.c, s.other}, visitsEach) {
		rng := rand.New(rand.NewPCG(rng.Uint64(), 1))
		visits.Go(func() {
			time.Sleep(time.Duration(rng.Int64N(int64(time.Second))))
			s.report(l.Visit(ctx, c.c, rng))
		})
	}
	time.Sleep(time.Duration(rng.Int64N(int64(2 * time.Second))))
	disturb()
	stalled := time.AfterFunc(streamsSettle, func() {
		s.violation("streams have stalled after %s", what)
		for _, id := range l.Sessions {
			info, err := s.admin.Session(s.c.within(callTime), id)
			s.note("%s: %+v, %v", id, info.Contents, err)
		}
		cancel()
	})
	defer stalled.Stop()
	visits.Wait()
}

func skipStreamScene(t *testing.T) {
	if testing.Short() {
		t.Skip("TestSim has streams too; make search runs this test")
	}
}

// TestStreamsThroughEachFault: streams run to their end after each fault, which comes together with moves.
func TestStreamsThroughEachFault(t *testing.T) {
	skipStreamScene(t)
	for _, seed := range parseSeeds(t, setting(envSeeds, seedDefault)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			sceneWith(t, seed, lightLAN.sleepy(), nil, func(s *stage) {
				l := s.openTalks(3, 40)
				rng := rand.New(rand.NewPCG(seed, 9))
				n := newNemesis(s.world, rng)
				for _, f := range n.faults {
					s.visitDuring(l, rng, f.name, func() { s.strikeDuringMoves(n, f, l.Sessions) })
					if s.violated() {
						return
					}
				}
				t.Logf("%+v", s.settleTalks(l, s.admin))
			})
		})
	}
}

// strikeDuringMoves runs a fault for some seconds while sessions move, and waits until the cluster has healed.
func (s *stage) strikeDuringMoves(n *nemesis, f fault, ids []string) {
	ctx, stop := context.WithCancel(context.Background())
	var movers sync.WaitGroup
	s.move(ctx, ids, rand.New(rand.NewPCG(n.rng.Uint64(), 4)), &movers)
	s.countFault(f.name)
	end := f.start(n)
	time.Sleep(time.Duration(n.rng.Int64N(int64(10 * time.Second))))
	end()
	stop()
	movers.Wait()
	s.healthy()
}

// TestStreamsOfAnAbsentClient: a client that is cut off for half a minute keeps its streams, and one that is cut off
// for longer than the limit loses them, each with one close. It still reads all that was committed for it.
func TestStreamsOfAnAbsentClient(t *testing.T) {
	skipStreamScene(t)
	sceneOf(t, lightLAN.sleepy(), func(s *stage) {
		l, rng := s.openTalks(2, 0), rand.New(rand.NewPCG(s.seed, 9))
		for _, away := range []time.Duration{wire.StreamAbsenceMax / 2, 2 * wire.StreamAbsenceMax} {
			s.visitDuring(l, rng, "an absence", func() {
				for _, m := range s.machines {
					s.net.shape(s.c.ip(0), m.ip, func(l *link) { l.cut = true })
					s.net.shape(m.ip, s.c.ip(0), func(l *link) { l.cut = true })
				}
				time.Sleep(away)
				s.net.heal()
			})
			counts := s.settleTalks(l, s.admin)
			if lost := counts.Closed[checker.StreamLost] > 0; lost != (away > wire.StreamAbsenceMax) || counts.Missed > 0 {
				t.Errorf("after an absence of %v: %+v", away, counts)
			}
		}
	})
}

// TestStreamsOfARestoredSession: if alarms and tasks are restored, each stream in the backup gets one close. Otherwise no
// close hook runs, because it may have run since the backup. Nothing of a stream is left.
func TestStreamsOfARestoredSession(t *testing.T) {
	skipStreamScene(t)
	for _, timers := range []bool{false, true} {
		sceneOf(t, lightLAN, func(s *stage) {
			l := s.openTalks(1, 0)
			id := l.Sessions[0]
			var secret []byte
			s.visitDuring(l, rand.New(rand.NewPCG(s.seed, 9)), "a restore", func() {
				time.Sleep(time.Second)
				x := s.extract(s.c.within(patience), s.admin, id)
				time.Sleep(2 * time.Second)
				saved, err := x.First()
				rig.Must(t, err)
				restorer := restore.NewRestorer(x, s.admin, restore.Options{Overwrite: true, Timers: timers, Timeout: patience})
				restored, err := restorer.Restore(s.c.within(patience), saved, id)
				rig.Must(t, err)
				secret, err = hex.DecodeString(restored.Secret)
				rig.Must(t, err)
				if !timers {
					info, err := s.admin.Session(s.c.within(patience), id)
					rig.Must(t, err)
					hasList := slices.ContainsFunc(
						info.Contents.Collections,
						func(c admin.CollectionInfo) bool { return wire.IsStreamList(c.Name) },
					)
					if hasList || len(info.Contents.Streams) > 0 || saved.Timers == 0 {
						t.Errorf("of %d timers, the session has %+v", saved.Timers, info.Contents)
					}
				}
			})
			if !timers {
				return
			}
			l.MarkRestored(id, secret)
			if counts := s.settleTalks(l, s.admin); counts.Closed[checker.StreamLost] == 0 {
				t.Errorf("no stream has closed as lost: %+v", counts)
			}
		})
	}
}
