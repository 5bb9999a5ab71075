package contact

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

const testRound = 250 * time.Millisecond

// cell plays rounds among trackers. Server a is always the leader.
type cell struct {
	ids      []string
	trackers map[string]*Tracker
	facts    map[string]*Facts
	statuses map[string]Status
	// blocked has the dials that fail, as "a>b". A server that is down neither plays nor responds.
	blocked, down []string
	// delay returns how long a ping takes. A ping that takes more than a round gets no response.
	delay    func(from, to string, p Ping) time.Duration
	diskWait map[string]time.Duration
	// pings has each server's latest ping, and sent counts all pings.
	pings map[string]Ping
	sent  int
}

func newCell(voters string, spares ...string) *cell {
	c := &cell{trackers: map[string]*Tracker{}, facts: map[string]*Facts{}, statuses: map[string]Status{}}
	c.pings = map[string]Ping{}
	c.delay = func(string, string, Ping) time.Duration { return 0 }
	var voterIDs []string
	for _, id := range voters {
		voterIDs = append(voterIDs, string(id))
	}
	c.ids = slices.Concat(voterIDs, spares)
	for _, id := range c.ids {
		c.trackers[id] = NewTracker(id, testRound)
		c.facts[id] = &Facts{Leader: "a", Term: 1, Voters: voterIDs}
	}
	c.play(PatienceRounds)
	return c
}

func (c *cell) reaches(from, to string) bool {
	return !slices.Contains(c.blocked, from+">"+to) && !slices.Contains(c.down, from) && !slices.Contains(c.down, to)
}

func (c *cell) play(rounds int) {
	for range rounds {
		for _, id := range c.ids {
			if !slices.Contains(c.down, id) {
				c.playRound(id)
			}
		}
	}
}

func (c *cell) playRound(id string) {
	facts, tracker := c.facts[id], c.trackers[id]
	if id != "a" && c.reaches("a", id) {
		facts.LastContact = facts.LastContact.Add(time.Second)
	}
	c.statuses[id] = tracker.BeginRound(*facts)
	ping, recipients := tracker.NextPing()
	c.pings[id] = ping
	c.sent += len(recipients)
	for _, to := range recipients {
		if took := c.delay(id, to, ping); c.reaches(id, to) && took <= testRound {
			pong := c.trackers[to].ReceivePing(ping)
			pong.Busy = c.facts[to].Busy
			pong.DiskWait = c.diskWait[to]
			tracker.ReceivePong(to, ping, pong, took)
		}
	}
}

// verdict lists the servers that are cut off, and those that ask to replace the leader.
func (c *cell) verdict() string {
	var cutOff, accusers []string
	for _, id := range c.ids {
		if c.statuses[id].CutOff {
			cutOff = append(cutOff, id)
		}
		if c.pings[id].Replace != "" {
			accusers = append(accusers, id)
		}
	}
	return fmt.Sprintf("cut off %v, accusers %v", cutOff, accusers)
}

const noVerdict = "cut off [], accusers []"

func TestVerdicts(t *testing.T) {
	for _, tc := range []struct {
		name, voters  string
		blocked, down []string
		want          string
	}{
		{"nothing is blocked", "abc", nil, nil, noVerdict},
		{"the leader cannot dial a follower", "abc", []string{"a>b"}, nil, "cut off [b], accusers []"},
		{"a follower cannot dial the leader", "abc", []string{"b>a"}, nil, "cut off [b], accusers []"},
		{"neither can dial the other", "abc", []string{"a>b", "b>a"}, nil, "cut off [b], accusers []"},
		{"a follower can dial nobody", "abc", []string{"b>a", "b>c"}, nil, "cut off [b], accusers []"},
		{"the leader cannot dial a node without a vote", "abc", []string{"a>z"}, nil, "cut off [z], accusers []"},
		{"the only voter", "a", []string{"a>z"}, nil, "cut off [z], accusers []"},
		{"two followers cannot dial each other", "abc", []string{"b>c", "c>b"}, nil, noVerdict},
		{"nobody can dial the leader", "abc", []string{"b>a", "c>a", "z>a"}, nil, "cut off [], accusers [b c]"},
		{"the leader is down", "abc", nil, []string{"a"}, "cut off [], accusers [b c]"},
		{"both followers are down", "abc", nil, []string{"b", "c"}, noVerdict},
		{"two of five cannot dial the leader", "abcde", []string{"b>a", "c>a"}, nil, "cut off [b c], accusers []"},
		{"and a third is down", "abcde", []string{"b>a", "c>a"}, []string{"e"}, "cut off [], accusers [b c]"},
		{"two hear the leader, and two others can dial it", "abcde", []string{"b>a", "c>a", "a>d", "a>e"}, nil, "cut off [], accusers [b c]"},
		{"no voter would be a better leader", "abc", []string{"b>a", "c>a", "c>b"}, nil, "cut off [c], accusers []"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCell(tc.voters, "z")
			c.blocked, c.down = tc.blocked, tc.down
			c.play(strikesMax)
			if got := c.verdict(); got != noVerdict {
				t.Errorf("too early: %s", got)
			}
			c.play(recentRounds + 1 + strikesMaxForOneLink - strikesMax)
			for range 3 * PatienceRounds {
				if got := c.verdict(); got != tc.want {
					t.Fatalf("%s, want %s", got, tc.want)
				}
				c.play(1)
			}
			c.blocked, c.down = nil, nil
			c.play(probationRounds + 1)
			if got := c.verdict(); got != noVerdict {
				t.Errorf("after the repair: %s", got)
			}
		})
	}
}

func TestLossOfOneLinkHasMorePatience(t *testing.T) {
	for want, blocked := range map[string][]string{noVerdict: {"a>b"}, "cut off [b], accusers []": {"a>b", "c>b"}} {
		c := newCell("abc")
		c.blocked = blocked
		c.play(PatienceRounds + 1)
		if got := c.verdict(); got != want {
			t.Errorf("with %v: %s, want %s", blocked, got, want)
		}
	}
}

func TestMissingEntries(t *testing.T) {
	c := newCell("abc")
	c.facts["a"].Commit = 100
	c.facts["c"].LastIndex = 100
	lagging := c.facts["b"]
	for range 3 * starvedRoundsMax { // it catches up slowly
		lagging.LastIndex++
		c.play(1)
	}
	lagging.DiskBusy = true
	c.play(3 * starvedRoundsMax)
	if got := c.verdict(); got != noVerdict {
		t.Errorf("with a slow disk: %s", got)
	}
	lagging.DiskBusy = false
	c.play(starvedRoundsMax)
	if got := c.statuses["b"]; !got.CutOff || got.Loss != LostEntries {
		t.Errorf("without entries: %+v", got)
	}
}

// Without a leader nobody is cut off, but all know that their replicas may be old.
func TestOutageIsALoss(t *testing.T) {
	c := newCell("abc")
	c.down = []string{"a"}
	c.play(PatienceRounds)
	if got := c.statuses["b"]; got.Loss != LostInbound || !got.HasMajority {
		t.Errorf("got %+v", got)
	}
}

func TestEachTermHasItsOwnPatience(t *testing.T) {
	c := newCell("abc")
	c.blocked = []string{"a>b"}
	for range 3 {
		c.play(strikesMax - 1)
		for _, facts := range c.facts {
			facts.Term++
		}
		if got := c.verdict(); got != noVerdict {
			t.Fatal(got)
		}
	}
}

// A server has just started and heard the leader, which stops before it has responded to a ping. The other voter still
// reports a leader with a quorum for some rounds.
func TestLeaderStopsBeforeTheFirstPing(t *testing.T) {
	c := newCell("abc")
	c.trackers["b"] = NewTracker("b", testRound)
	c.down = []string{"a"}
	for round := range 2 * PatienceRounds {
		c.play(1)
		if c.statuses["b"].CutOff || c.statuses["c"].CutOff {
			t.Fatalf("in round %d: %s", round, c.verdict())
		}
	}
}
