package group

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// TestLateCopiesStayOutOfTheLog sends the leader batches that a later round or a later term has overtaken.
func TestLateCopiesStayOutOfTheLog(t *testing.T) {
	t.Parallel()
	leader, _ := leaderOf(t, newToyGroup(t, 1, 1, steady))
	term := leader.LeaderTerm().Number()
	for _, c := range []struct {
		word                string
		term, sender, round uint64
		want                wire.Code
	}{
		{"second copy", term, 7, 1, wire.Code_OK},
		{"first copy", term, 7, 0, wire.Code_RETRY},
		{"another sender", term, 8, 0, wire.Code_OK},
		{"former term", term - 1, 7, 1, wire.Code_NOT_LEADER},
	} {
		req := &wire.ProposeReq{Commands: []*wire.Command{toyCommand(c.word)}, Term: c.term, Sender: c.sender, Round: c.round}
		if _, err := leader.servePropose(testCtx(t), req); wire.CodeOf(err) != c.want {
			t.Errorf("%s: %v, want %v", c.word, err, c.want)
		}
	}
	// A goroutine of the former term was paused on its way to Raft.
	_, err := leader.commitEntry(
		&Term{term: term - 1},
		[]*wire.Command{toyCommand("paused")},
	)
	if wire.CodeOf(err) != wire.Code_NOT_LEADER {
		t.Errorf("an entry of the former term: %v", err)
	}
	if got := leader.toy.list(); !slices.Equal(got, []string{"second copy", "another sender"}) {
		t.Errorf("the log has %q", got)
	}
}

func TestRoundWaitsForTheRoundBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s senders
		finishFirst, err := s.admit(t.Context(), 7, 0)
		rig.Must(t, err)
		outcomes := map[uint64]chan error{1: make(chan error, 1), 2: make(chan error, 1)}
		for round := uint64(1); round <= 2; round++ {
			go func() {
				_, err := s.admit(t.Context(), 7, round)
				outcomes[round] <- err
			}()
			synctest.Wait()
			if len(outcomes[round]) > 0 {
				t.Fatalf("round %d has overtaken a batch of round 0", round)
			}
		}
		finishFirst()
		if err := <-outcomes[1]; wire.CodeOf(err) != wire.Code_RETRY {
			t.Errorf("the overtaken round: %v", err)
		}
		rig.Must(t, <-outcomes[2])
	})
}

func TestRoundRisesBeforeARetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newHeldLog()
		var rounds []uint64
		l.prop.retry = func() {}
		l.prop.apply = func(b *batch) ([]*wire.Result, error) {
			if rounds = append(rounds, b.round); len(rounds) < 3 {
				return nil, wire.Errorf(wire.Code_UNAVAILABLE, "no response")
			}
			return make([]*wire.Result, b.commands), nil
		}
		l.prop.setRoute(0, "leader")
		_, err := AwaitResults(
			t.Context(),
			func(done func([]*wire.Result, error)) { l.prop.propose([]*wire.Command{toyCommand("a")}, done, 0) },
		)
		rig.Must(t, err)
		l.prop.wait()
		if !slices.Equal(rounds, []uint64{0, 1, 2}) {
			t.Errorf("the copies had the rounds %v", rounds)
		}
	})
}

func TestDependentCommandsShareAnEntry(t *testing.T) {
	large := strings.Repeat("x", wire.EntryBytesMax*2/3)
	g, err := newProposal(&toy{}, []*wire.Command{toyCommand(large), toyCommand("+" + large), toyCommand(large)}, nil)
	rig.Must(t, err)
	var q queue
	rig.Must(t, q.add(g))
	if b := q.takeBatch(true); b.commands != 2 {
		t.Errorf("the first entry has %d commands, want 2", b.commands)
	}
}
