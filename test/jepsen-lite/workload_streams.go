package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/talk"
)

// Streams carry numbered messages in both directions; see package talk.

const (
	talkSessions = 3
	// talkLimit is how long the streams may take to end in a healed cluster, and then to close. An owner waits a minute
	// for the client of an abandoned stream.
	talkLimit = 2 * time.Minute
	// abandonFrom is the duration from which a run can afford that minute.
	abandonFrom = 2 * time.Minute
)

// talkLoad is the clients that run streams.
type talkLoad struct {
	*talk.Load
	visits sync.WaitGroup
	// abandon ends the visits. The end of the load does not, so that their streams are checked to the end.
	abandon context.CancelFunc
}

// openTalks opens the sessions of the streams. Faults also move them.
func (t *torture) openTalks(ctx context.Context) error {
	plan := talk.Plan{GapMax: 5 * t.think, PauseMax: 2 * time.Second, HeavyOf: 50, Abandon: t.duration >= abandonFrom}
	for i := range talkSessions {
		id := fmt.Sprint("jl-talk-", i)
		if t.cells > 1 {
			id, plan.GapMax, plan.HeavyOf = movingID(id), t.think, 0
		}
		plan.Sessions = append(plan.Sessions, id)
		t.load.setLive(id, true)
	}
	l, err := talk.Open(ctx, t.load.clients[0], plan)
	t.talks = &talkLoad{Load: l, abandon: func() {}}
	return err
}

// startTalks lets each client begin one visit after the other until span ends.
func (t *torture) startTalks(ctx, span context.Context) {
	ctx, t.talks.abandon = context.WithCancel(ctx)
	for i, c := range t.load.clients {
		rng := rand.New(rand.NewPCG(t.seed, 6<<20+uint64(i)))
		t.talks.visits.Go(func() {
			for span.Err() == nil {
				t.complainOfStreams("", t.talks.Visit(ctx, c, rng))
				pause(span, t.think)
			}
		})
	}
}

// close ends the visits at once.
func (l *talkLoad) close() {
	l.abandon()
	l.visits.Wait()
}

// finalTalks waits until all streams have ended and closed, and checks them.
func (t *torture) finalTalks(ctx context.Context) talk.Counts {
	stalled := time.AfterFunc(talkLimit, func() {
		t.complain(
			check.Violation{Check: check.Undecided, Detail: fmt.Sprintf("streams have not ended within %v after healing", talkLimit)},
		)
		t.talks.abandon()
	})
	t.talks.visits.Wait()
	stalled.Stop()
	ctx, cancel := context.WithTimeout(ctx, talkLimit)
	defer cancel()
	r, err := t.talks.Settle(ctx, t.load.clients[0], t.cluster.admin)
	if err != nil {
		t.complain(check.Violation{Check: classify("stream", err), Detail: err.Error()})
	}
	t.say("checked the streams")
	for id, f := range r.Findings {
		t.complainOfStreams(id, f)
	}
	return r.Counts
}

func (t *torture) complainOfStreams(session string, f checker.Findings) {
	v := check.Violation{Check: "stream", Session: session, Detail: strings.Join(f.Violations, "; ")}
	switch {
	case f.IsClean():
		return
	case session == "": // finalTalks finds it again, and then it counts in the verdict's figures
	case f.Lost > 0:
		v.Check = "lost"
	case f.Duplicated > 0:
		v.Check = "duplicated"
	}
	t.complain(v)
}
