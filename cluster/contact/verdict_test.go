package contact

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

const late = 150 * time.Millisecond

// delayPings makes the given share of the pings late, on the links that match.
func (c *cell) delayPings(share float64, seed uint64, match func(ends string) bool) {
	rng := rand.New(rand.NewPCG(seed, 0))
	c.delay = func(from, to string, _ Ping) time.Duration {
		if match(from+to) && rng.Float64() < share {
			return late
		}
		return 0
	}
}

func linksOf(ids string) func(string) bool {
	return func(ends string) bool { return strings.ContainsAny(ends, ids) }
}

func (c *cell) dropLargePings(id string) {
	c.delay = func(from, to string, p Ping) time.Duration {
		if p.Padding != "" && (from == id || to == id) {
			c.blocked = append(c.blocked, from+">"+to)
		}
		return 0
	}
}

// awaitAccusation fails the test unless a voter asks to replace the leader in time, and nobody is cut off until then.
func (c *cell) awaitAccusation(t *testing.T, rounds int) {
	t.Helper()
	for ; rounds > 0 && c.verdict() == noVerdict; rounds-- {
		c.play(1)
	}
	if got := c.verdict(); got == noVerdict || !strings.HasPrefix(got, "cut off [],") {
		t.Fatal(got)
	}
}

func TestLateness(t *testing.T) {
	slowLinks := func(ids string) func(*cell) { return func(c *cell) { c.delayPings(1, 0, linksOf(ids)) } }
	slowDisks := func(ids string) func(*cell) {
		return func(c *cell) {
			c.diskWait = map[string]time.Duration{}
			for id := range strings.SplitSeq(ids, "") {
				c.diskWait[id] = late
				c.facts[id].SyncTime = 2 * late
			}
		}
	}
	for _, tc := range []struct {
		name, voters string
		fault        func(*cell)
		want         string
	}{
		{"the leader's link", "abc", slowLinks("a"), "cut off [], accusers [b c]"},
		{"a follower's link", "abc", slowLinks("b"), "cut off [b], accusers []"},
		{"the link of a node without a vote", "abc", slowLinks("z"), "cut off [z], accusers []"},
		{"the links of the leader and a follower", "abcde", slowLinks("ab"), "cut off [], accusers [c d e]"},
		{"the links of two followers", "abcde", slowLinks("bc"), "cut off [b c], accusers []"},
		{"all links", "abc", slowLinks("abc"), noVerdict},
		{"the link of the only voter", "a", slowLinks("a"), noVerdict},
		{"a link of two voters", "ab", slowLinks("a"), noVerdict},
		{"one link", "abc", func(c *cell) { c.delayPings(1, 0, func(l string) bool { return l == "ac" || l == "ca" }) }, noVerdict},
		{"the leader's disk", "abc", slowDisks("a"), "cut off [], accusers [b c]"},
		{"a follower's disk", "abc", slowDisks("b"), noVerdict},
		{"the disks of a majority", "abc", slowDisks("ab"), noVerdict},
		{"the disks of all voters", "abc", slowDisks("abc"), noVerdict},
		{"a busy leader", "abc", func(c *cell) {
			slowLinks("a")(c)
			c.facts["a"].Busy = late
		}, noVerdict},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCell(tc.voters, "z")
			tc.fault(c)
			c.play(cutOffFrom + recentRounds)
			for range 3 * historyRounds {
				c.play(1)
				if got := c.verdict(); got != tc.want {
					t.Fatalf("%s, want %s", got, tc.want)
				}
				if got := c.trackers["a"].FindsLate("b"); got != c.statuses["b"].CutOff {
					t.Fatalf("the leader finds b late: %v", got)
				}
				if got := c.statuses["a"].MayBeReplaced; got == strings.HasSuffix(tc.want, "[]") {
					t.Fatalf("MayBeReplaced is %v", got)
				}
			}
		})
	}
}

func TestLossyLeaderIsAccused(t *testing.T) {
	for seed := range uint64(100) {
		for _, voters := range []string{"abc", "abcde"} {
			c := newCell(voters, "z")
			c.delayPings(0.6, seed, linksOf("a"))
			c.awaitAccusation(t, historyRounds)
		}
	}
}

// Each connection of a lossy leader stalls by itself: that of b for long, and one of c briefly.
func TestLuckyVoterDoesNotShieldLossyLeader(t *testing.T) {
	for stalled, rounds := range map[string]int{"c>a": 1, "a>c": recentRounds + 1} {
		t.Run(stalled, func(t *testing.T) {
			c := newCell("abc")
			c.blocked = []string{"b>a", stalled}
			c.play(rounds)
			c.blocked = []string{"b>a"}
			c.awaitAccusation(t, historyRounds)
		})
	}
}

// The renewals of a lossy node trickle in. Unless the voters deny them, its fence follows the election by seconds.
func TestReplacedLeaderStaysLate(t *testing.T) {
	for name, isLink := range map[string]bool{"link": true, "disk": false} {
		c := newCell("abc")
		if isLink {
			c.delayPings(1, 0, linksOf("a"))
		} else {
			c.diskWait = map[string]time.Duration{"a": late}
		}
		c.awaitAccusation(t, historyRounds)
		c.delayPings(0, 0, linksOf("")) // a lossy link has prompt responses too
		for _, facts := range c.facts {
			facts.Leader, facts.Term = "b", 2
		}
		for _, want := range []bool{isLink, false} {
			c.play(strikesMax)
			for _, voter := range []string{"b", "c"} {
				if got := c.trackers[voter].FindsLate("a"); got != want {
					t.Errorf("after a slow %s, %s finds the former leader late: %v", name, voter, got)
				}
			}
		}
	}
}

func TestLeaderThatLosesLargePacketsIsAccused(t *testing.T) {
	for name, sendLarge := range map[string]func(*cell){
		"an entry":   func(c *cell) { c.facts["a"].LastIndex++ },
		"a proposal": func(c *cell) { c.blocked = []string{"c>a"} },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCell("abc")
			c.dropLargePings("a")
			sendLarge(c)
			c.awaitAccusation(t, replaceFrom+3)
		})
	}
}

func TestLossyFollowerIsNamedAndAccusesNobody(t *testing.T) {
	for _, share := range []float64{0.2, 0.5, 0.9} {
		c := newCell("abc")
		c.delayPings(share, 1, linksOf("b"))
		isNamed := false
		for range 1000 {
			c.play(1)
			isNamed = isNamed || c.statuses["b"].Slow || c.statuses["b"].CutOff
			if !strings.HasSuffix(c.verdict(), "[]") || c.statuses["a"].MayBeReplaced || c.statuses["c"].Slow || c.statuses["c"].CutOff {
				t.Fatalf("with a share of %v: %s, %+v", share, c.verdict(), c.statuses)
			}
		}
		if !isNamed {
			t.Errorf("with a share of %v, the follower finds no fault", share)
		}
	}
}

func TestEqualLossSeldomHasAVerdict(t *testing.T) {
	for _, share := range []float64{0.02, 0.1, 0.2, 0.3, 0.5, 0.8} {
		c := newCell("abc")
		c.delayPings(share, 1, linksOf("abc"))
		verdicts := 0
		for range 30 * time.Minute / testRound {
			c.play(1)
			if c.verdict() != noVerdict {
				verdicts++
				c.play(2 * historyRounds)
			}
		}
		t.Logf("with a share of %v: %d verdicts", share, verdicts)
		if verdicts > 2 {
			t.Fail()
		}
	}
}

func TestStallAfterLostPacketsHasNoVerdict(t *testing.T) {
	c := newCell("abc")
	c.delayPings(1, 0, linksOf("a"))
	c.play(2)
	c.delayPings(0, 0, linksOf(""))
	c.play(2)
	c.down = []string{"a"}
	c.play(replaceFrom)
	if got := c.verdict(); got != noVerdict {
		t.Error(got)
	}
}

func TestIdleFollowersSendOneSmallPing(t *testing.T) {
	c := newCell("abcde")
	c.delayPings(1, 0, linksOf("b"))
	c.play(1)
	c.delayPings(0, 0, linksOf(""))
	c.play(2*historyRounds + PatienceRounds) // doubts must not keep each other alive
	for range historyRounds {
		c.sent = 0
		c.play(1)
		if ping := c.pings["b"]; c.sent != 4 || ping != (Ping{From: "b", Hears: "a", round: ping.round}) {
			t.Fatalf("%d pings in a round, such as %+v", c.sent, ping)
		}
	}
}

func TestLoadExcusesOnlyWhileItLasts(t *testing.T) {
	l := load{due: testRound}
	if got := l.estimate(testRound + late); got < late {
		t.Errorf("an overdue round excuses %v", got)
	}
	const snapshotBytes = 1 << 30
	l.beginRound(l.due, testRound, snapshotBytes)
	if got := l.estimate(l.due); got != busyRoundsMax*testRound {
		t.Errorf("a snapshot excuses %v", got)
	}
	for range historyRounds / 2 {
		l.beginRound(l.due, testRound, snapshotBytes)
	}
	if got := l.estimate(l.due); got != 0 {
		t.Errorf("an idle server is excused for %v", got)
	}
}
