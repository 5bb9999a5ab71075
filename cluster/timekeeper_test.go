package cluster

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// today is the offset of a right clock.
const today = 1 << 50

// timedStore is a store to which a test reports the voters' clocks.
type timedStore struct {
	*store.Store
	entryTime time.Duration
}

func newTimedStore() *timedStore {
	s := &timedStore{Store: store.New()}
	s.apply(&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: make([]byte, wire.IDBytes)}}})
	return s
}

func (s *timedStore) apply(cmd *wire.Command) {
	s.Apply(s.Index()+1, &wire.Entry{TimeUs: uint64(s.entryTime.Microseconds()), Commands: []*wire.Command{cmd}})
}

// sync does what a leader does with the readings, and returns the jump of log time in microseconds.
func (s *timedStore) sync(readings clockReadings) int64 {
	report, ok := readings.report(s.WallClock())
	if !ok {
		return 0
	}
	report.entryTimeUS = uint64(s.entryTime.Microseconds())
	before := s.JumpedUS()
	for _, c := range planSyncTime(s.WallClock(), report) {
		s.apply(&wire.Command{Kind: &wire.Command_SyncTime{SyncTime: c}})
	}
	return int64(s.JumpedUS() - before)
}

// syncOne is sync for a cluster of one voter, whose clock is aheadUS ahead of today.
func (s *timedStore) syncOne(voter string, aheadUS int64, wasServed bool) int64 {
	offsets := map[string]wallOffset{voter: {today + aheadUS, today + aheadUS}}
	return s.sync(clockReadings{voters: []string{voter}, offsets: offsets, wasServed: wasServed})
}

// recoverOn makes the store that of a new cluster with one voter, as a recovery or a restore does.
func (s *timedStore) recoverOn(t *testing.T, voter string) {
	t.Helper()
	id := []byte("a new cluster id")
	recovery := store.Recovery{ClusterID: id, Nonce: id, Root: make([]byte, wire.WrappedRootBytes), Voter: voter, Index: s.Index() + 1}
	if err := s.RecoverAsNewCluster(recovery); err != nil {
		t.Fatal(err)
	}
}

// TestJumpIsAtMostItsOutage: three clocks differ by up to 1.5 s, or by hours. Any two of them respond, and each read takes
// some time. Now and then a voter is replaced.
func TestJumpIsAtMostItsOutage(t *testing.T) {
	const ms = 1000
	rng := rand.New(rand.NewPCG(1, 2))
	for run := range 200 {
		s, spread := newTimedStore(), []int64{1500 * ms, 12 * 3600_000 * ms}[run%2]
		voters, skews := []string{"a", "b", "c"}, []int64{0, rng.Int64N(spread), rng.Int64N(spread)}
		offset := int64(today)
		read := func(responses int, wasServed bool) int64 {
			readings := clockReadings{voters: voters, offsets: map[string]wallOffset{}, wasServed: wasServed}
			for _, i := range rng.Perm(3)[:responses] {
				readings.offsets[voters[i]] = wallOffset{offset + skews[i] - rng.Int64N(100*ms), offset + skews[i] + rng.Int64N(100*ms)}
			}
			return s.sync(readings)
		}
		read(3, true)
		for n := range 30 {
			lost := rng.Int64N([]int64{20 * ms, 900 * ms, 20_000 * ms}[rng.IntN(3)])
			offset += lost
			if jump := read(2, rng.IntN(2) == 0); jump > lost || lost > 10_000*ms && jump == 0 {
				t.Fatalf("log time has jumped by %d µs after an outage of %d µs", jump, lost)
			}
			if i := rng.IntN(15); i < len(voters) {
				voters[i], skews[i] = fmt.Sprint("new", n), rng.Int64N(spread)
				if jump := read(3, true); jump > 0 {
					t.Fatalf("log time has jumped by %d µs for a new voter", jump)
				}
			}
		}
	}
}

// TestVoterJoinsJustBeforeAnOutage: three clocks differ by hours. Again and again, a voter is replaced, and the cluster
// goes down before it has read the new clock.
func TestVoterJoinsJustBeforeAnOutage(t *testing.T) {
	const outage, spread = 30_000_000, 12 * 3600_000_000
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		s, voters := newTimedStore(), []string{"a", "b", "c"}
		offsets := []int64{today, today + rng.Int64N(spread), today + rng.Int64N(spread)}
		read := func(responses int, wasServed bool) int64 {
			readings := clockReadings{voters: voters, offsets: map[string]wallOffset{}, wasServed: wasServed}
			for _, i := range rng.Perm(3)[:responses] {
				readings.offsets[voters[i]] = wallOffset{offsets[i], offsets[i]}
			}
			return s.sync(readings)
		}
		read(3, true)
		for n := range 10 {
			replaced := rng.IntN(3)
			voters[replaced], offsets[replaced] = fmt.Sprint("new", n), today+rng.Int64N(spread)
			for i := range offsets {
				offsets[i] += outage
			}
			if jump := read(2+rng.IntN(2), false) + read(3, true); jump > outage {
				t.Fatalf("log time has jumped by %d µs after an outage of %d µs", jump, outage)
			}
		}
	}
}

// One clock steps ahead alone, and the other voters then leave one by one.
func TestLeavingVotersCauseNoJump(t *testing.T) {
	const hour = 3600_000_000
	s, voters := newTimedStore(), []string{"a", "b", "c"}
	read := func(voters []string, firstAheadUS int64) int64 {
		readings := clockReadings{voters: voters, offsets: map[string]wallOffset{}, wasServed: true}
		for _, voter := range voters {
			readings.offsets[voter] = wallOffset{today, today}
		}
		readings.offsets["a"] = wallOffset{today + firstAheadUS, today + firstAheadUS}
		return s.sync(readings)
	}
	read(voters, 0)
	if jump := read(voters, hour) + read(voters[:2], hour) + read(voters[:1], hour); jump != 0 {
		t.Errorf("log time has jumped by %d µs", jump)
	}
}

// TestGapsOfARunningCluster: each step moves the three clocks, and all but silent ones are read.
func TestGapsOfARunningCluster(t *testing.T) {
	const second, hour, day, silent = time.Second, time.Hour, 24 * time.Hour, time.Duration(1)
	type step struct {
		by       [3]time.Duration
		after    time.Duration // the time that the cluster has run before
		isOutage bool
	}
	all := func(d time.Duration) step { return step{by: [3]time.Duration{d, d, d}} }
	each := func(a, b, c time.Duration) step { return step{by: [3]time.Duration{a, b, c}} }
	down := func(d time.Duration) step { return step{by: all(d).by, isOutage: true} }
	joined := func(second, third time.Duration) step { return step{by: [3]time.Duration{0, second, third}} }
	for name, c := range map[string]struct {
		steps           []step
		jumped, pending time.Duration
		isFoundedAlone  bool // the first step is the join of the other two voters
	}{
		"back and corrected":                  {steps: []step{all(-hour), all(hour)}},
		"a year back and corrected":           {steps: []step{all(-365 * day), {by: all(365 * day).by, after: 9 * day}}},
		"back twice, corrected once":          {steps: []step{all(-hour), all(-2 * hour), all(3 * hour)}},
		"a boot with the last time":           {steps: []step{all(-hour), all(3 * hour)}, jumped: 2 * hour},
		"corrected in two parts":              {steps: []step{all(-3 * hour), all(hour), all(2 * hour), all(hour)}, jumped: hour},
		"a shorter outage":                    {steps: []step{all(-3 * hour), down(hour)}, jumped: hour},
		"corrected one by one":                {steps: []step{all(-3 * hour), joined(3*hour-20*second, 0), joined(0, 3*hour-10*second), each(3*hour, 0, 0)}},
		"back one by one":                     {steps: []step{joined(-3*hour, -3*hour), each(-3*hour, 0, 0), all(2 * hour), all(hour)}},
		"ahead one by one":                    {steps: []step{each(hour, 0, 0), each(0, hour, 0), each(0, 0, hour)}, jumped: hour},
		"corrected roughly, then down":        {steps: []step{all(8 * hour), each(-8*hour, 5*second-8*hour, 10*second-8*hour), down(4 * hour)}, jumped: 12 * hour},
		"joiners are set by hand":             {isFoundedAlone: true, steps: []step{joined(-3*hour, -3*hour), joined(3*hour-15*second, 3*hour-5*second)}},
		"the median is set right":             {isFoundedAlone: true, steps: []step{joined(-3*hour, hour), each(-2*hour, 0, 0), each(hour, silent, hour)}, jumped: hour},
		"set right by hand, another is wrong": {isFoundedAlone: true, steps: []step{joined(-3*hour, 0), joined(5*hour, 0), joined(10*second-2*hour, 0), joined(0, hour)}, jumped: 10 * second},
		"never agreed, one by one":            {isFoundedAlone: true, steps: []step{joined(5*second, 10*second), each(12*hour, 0, 0), joined(12*hour, 12*hour)}, jumped: 12 * hour},
		"a shorter gap, days later":           {steps: []step{all(-3 * hour), {by: all(hour).by, after: 2 * day}}, jumped: hour},
		"set right long ago":                  {steps: []step{all(-hour), {by: all(3 * hour).by, after: 2 * day}}, jumped: 3 * hour},
		"a correction earns nothing":          {steps: []step{all(hour), all(-hour), all(3 * hour)}, jumped: 4 * hour},
		"set right by a power cut":            {isFoundedAlone: true, steps: []step{joined(0, 3*hour), {by: each(2*hour, silent, -hour).by, isOutage: true}, joined(2*hour, 0)}},
		"joins before two outages":            {isFoundedAlone: true, steps: []step{joined(0, silent), down(hour), {by: each(silent, 2*hour, 2*hour).by, isOutage: true}}, jumped: 3 * hour},
		"two join ahead, then down":           {isFoundedAlone: true, steps: []step{{by: each(0, 3*hour, 3*hour).by, isOutage: true}}},
		"joins ahead before a power cut":      {isFoundedAlone: true, steps: []step{joined(hour, silent), {by: each(silent, hour, 5*hour).by, isOutage: true}, each(hour, 0, 0)}},
		"far ahead":                           {steps: []step{all(2 * day)}, pending: 2 * day},
		"far ahead and taken back":            {steps: []step{all(-hour), all(2 * day), all(-2 * day), all(hour)}},
		"ahead by different amounts":          {steps: []step{each(0, hour, 2*hour)}, jumped: hour},
		"far by different amounts":            {steps: []step{each(0, 2*day, 9*day)}, pending: 2 * day},
		"one ahead and one silent":            {steps: []step{each(0, 9*day, silent)}},
		"two join an hour ahead":              {isFoundedAlone: true, steps: []step{joined(hour, hour)}},
		"two join far ahead":                  {isFoundedAlone: true, steps: []step{joined(20*day, 20*day)}, pending: 20 * day},
		"two join far behind":                 {isFoundedAlone: true, steps: []step{joined(-9*day, -9*day), joined(9*day, 9*day)}},
		"one of two joins far ahead":          {isFoundedAlone: true, steps: []step{joined(20*day, silent), joined(0, 0)}},
		"never agreed, and ahead":             {isFoundedAlone: true, steps: []step{joined(-hour, hour), all(hour)}, jumped: hour},
		"agree at last, and ahead":            {isFoundedAlone: true, steps: []step{joined(-hour, hour), each(2*hour, 3*hour, hour)}, jumped: 2 * hour},
		"never agreed, one comes late":        {isFoundedAlone: true, steps: []step{joined(hour, silent), joined(0, 2*hour)}},
		"two join behind, then a gap":         {isFoundedAlone: true, steps: []step{joined(-3*hour, -3*hour), all(hour)}, jumped: hour},
		"never agreed, one is ahead":          {isFoundedAlone: true, steps: []step{joined(-hour, hour), {by: [3]time.Duration{3 * day}}}},
		"never agreed, and far ahead":         {isFoundedAlone: true, steps: []step{joined(-hour, hour), all(4 * day)}, pending: 4 * day},
		"an outage like a correction":         {isFoundedAlone: true, steps: []step{joined(-hour, 0), {by: each(hour, hour, silent).by, isOutage: true}}},
		"it counts with the third voter":      {isFoundedAlone: true, steps: []step{joined(-hour, 0), {by: each(hour, hour, silent).by, isOutage: true}, joined(0, hour)}, jumped: hour},
		"one behind, and then silent":         {steps: []step{each(0, -9*day, silent), {by: [3]time.Duration{0, 9 * day}}}},
	} {
		s := newTimedStore()
		offsets := [3]int64{today, today, today}
		for n, step := range append([]step{{}}, c.steps...) {
			s.entryTime += step.after
			readings := clockReadings{voters: []string{"a", "b", "c"}, offsets: map[string]wallOffset{}, wasServed: !step.isOutage}
			if n == 0 && c.isFoundedAlone {
				readings.voters = readings.voters[:1]
			}
			for i, voter := range readings.voters {
				if step.by[i] != silent {
					offsets[i] += step.by[i].Microseconds()
					readings.offsets[voter] = wallOffset{offsets[i], offsets[i]}
				}
			}
			s.sync(readings)
		}
		round := func(us uint64) time.Duration { return (time.Duration(us) * time.Microsecond).Round(time.Second) }
		if jumped, pending := round(s.JumpedUS()), round(s.WallClock().GetPendingUs()); jumped != c.jumped || pending != c.pending {
			t.Errorf("%s: log time has jumped by %v, and %v are pending; want %v and %v", name, jumped, pending, c.jumped, c.pending)
		}
	}
}

// Without a recorded offset, the cluster has no date, and no deadline passes.
func TestNewClusterGetsADateFromClocksThatDisagree(t *testing.T) {
	const now, second, year = 1 << 50, 1_000_000, 365 * 86_400_000_000
	at := func(us int64) wallOffset { return wallOffset{now + us, now + us} }
	for name, c := range map[string]struct {
		offsets []wallOffset
		hasDate bool
	}{
		"seconds apart":             {[]wallOffset{at(-5 * second), at(0), at(5 * second)}, true},
		"seconds apart, one silent": {[]wallOffset{at(0), at(5 * second)}, true},
		"years apart":               {[]wallOffset{at(-year), at(0), at(year)}, true},
		"years apart, one silent":   {[]wallOffset{at(-year), at(0)}, false},
	} {
		s := newTimedStore()
		readings := clockReadings{voters: []string{"a", "b", "c"}, offsets: map[string]wallOffset{}, wasServed: true}
		for i, offset := range c.offsets {
			readings.offsets[readings.voters[i]] = offset
		}
		s.sync(readings)
		if date := s.WallClock(); (date != nil) != c.hasDate || c.hasDate && date.GetOffsetUs() != now+wallSlack.Microseconds() {
			t.Errorf("%s: the record is %v", name, date)
		}
	}
}

// A cluster is restored an hour after its backup, on a machine whose clock is three hours behind.
func TestSlowClockOfRestoredClusterIsCorrected(t *testing.T) {
	const hour = 3600_000_000
	s := newTimedStore()
	s.syncOne("old", 0, true)
	s.recoverOn(t, "new")
	if jump := s.syncOne("new", -2*hour, false) + s.syncOne("new", hour, true); !isWithin(jump, hour, time.Second) {
		t.Errorf("log time has jumped by %d µs", jump)
	}
}

// The clock steps back by three hours. Ten minutes later, the cluster is recovered or restored on a right clock.
func TestRecoveryRemembersAStepBack(t *testing.T) {
	const minute, hour = 60_000_000, 3600_000_000
	for _, voter := range []string{"old", "new"} {
		s := newTimedStore()
		s.syncOne("old", 0, true)
		s.syncOne("old", -3*hour, true)
		s.recoverOn(t, voter)
		if jump := s.syncOne(voter, 10*minute, false); !isWithin(jump, 10*minute, time.Second) {
			t.Errorf("with the voter %s, log time has jumped by %d µs", voter, jump)
		}
	}
}

// A date that stayed ahead would end each new session with a near deadline.
func TestDateFollowsClocksThatDisagree(t *testing.T) {
	const second, hour = 1_000_000, 3600_000_000
	s := newTimedStore()
	for _, us := range [][3]int64{{8 * hour, 8 * hour, 8 * hour}, {0, 5 * second, 10 * second}} {
		readings := clockReadings{voters: []string{"a", "b", "c"}, offsets: map[string]wallOffset{}, wasServed: true}
		for i, voter := range readings.voters {
			readings.offsets[voter] = wallOffset{today + us[i], today + us[i]}
		}
		s.sync(readings)
		if got := s.WallClock().GetOffsetUs() - today; got != us[1]+wallSlack.Microseconds() {
			t.Errorf("with the clocks at %v, the date is at %v", us, got)
		}
	}
}
