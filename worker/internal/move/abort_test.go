package move

import (
	"errors"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/test/rig"
)

var (
	alone = []string{"a"}
	batch = []string{"a", "b", "c"}
)

// aloneAndInBatch runs a test on a single move, and on a batch.
func aloneAndInBatch(t *testing.T, name string, test func(*world)) {
	t.Run(name+"/alone", func(t *testing.T) { inWorld(t, alone, test) })
	t.Run(name+"/batch", func(t *testing.T) { inWorld(t, batch, test) })
}

// P6: an abort before the pivot leaves each session at the source as it was, and nothing at the target.
func TestAbortAtEachStep(t *testing.T) {
	beforeFreeze := []step{beforePrepare, beforeInvite, beforeSend}
	for _, at := range append(beforeFreeze, atSuspend, atFreeze, atFreezeHook, beforeTransfer, beforePivot) {
		aloneAndInBatch(t, string(at), func(w *world) {
			w.at(at, w.abort)
			if err := w.run(); wire.CodeOf(err) != wire.Code_MIGRATION_ENDED {
				w.t.Errorf("the source returns %v", err)
			}
			w.checkEnd(wire.Phase_PHASE_ABORTED)
			for _, s := range w.sessions {
				if slices.Contains(beforeFreeze, at) {
					s.check()
				} else {
					s.checkResumed()
				}
				if !s.client.wasSentBack() {
					w.t.Errorf("the client of %s still waits at the target", s.id)
				}
			}
		})
	}
}

// H3: the log decides between pivot and abort, whatever the source has heard of the target.
func TestLogDecidesTheOutcome(t *testing.T) {
	checkMoved := func(w *world) {
		rig.Must(w.t, w.run())
		w.checkEnd(wire.Phase_PHASE_PIVOTED)
		for _, s := range w.sessions {
			s.checkMoved()
		}
	}
	aloneAndInBatch(t, "no fault", checkMoved)
	aloneAndInBatch(t, "the director aborts after the pivot", func(w *world) {
		w.at(afterPivot, w.abort)
		checkMoved(w)
	})
	aloneAndInBatch(t, "the response is lost", func(w *world) {
		w.loseResponse = true
		checkMoved(w)
	})
	aloneAndInBatch(t, "the request is lost", func(w *world) {
		w.loseRequest = true
		if err := w.run(); wire.CodeOf(err) != wire.Code_UNAVAILABLE {
			w.t.Errorf("the source returns %v", err)
		}
		w.checkEnd(wire.Phase_PHASE_ABORTED)
		for _, s := range w.sessions {
			s.checkResumed()
		}
	})
	aloneAndInBatch(t, "the node stops before the log answers", func(w *world) {
		w.loseRequest = true
		w.log.Inject(memlog.Any, memlog.Refuse(wire.Code_SHUTTING_DOWN))
		if w.run() == nil {
			w.t.Error("the source reports success")
		}
		for _, s := range w.sessions {
			s.check("suspend", "freeze", "take live state", "abandon", "continue")
		}
	})
}

// The source aborts a single move by itself if a step fails.
func TestSourceAborts(t *testing.T) {
	for name, tc := range map[string]struct {
		fault func(*session)
		code  wire.Code
		want  []string
	}{
		"a handler does not return": {
			fault: func(s *session) { s.settled = make(chan struct{}) },
			code:  wire.Code_OVERLOADED,
			want:  []string{"suspend", "freeze", "interrupt", "resume", "continue"},
		},
		"the Freeze hook fails": {
			fault: func(s *session) { s.hookErr = wire.Errorf(wire.Code_HANDLER_ERROR, "busy") },
			code:  wire.Code_HANDLER_ERROR,
			want:  []string{"suspend", "freeze", "resume", "continue"},
		},
		"the first claim is too old": {
			fault: func(s *session) {
				s.hookErr = wire.Errorf(wire.Code_HANDLER_ERROR, "busy")
				s.refusals = 1
			},
			code: wire.Code_HANDLER_ERROR,
			want: []string{"suspend", "freeze", "refuse the claim", "resume", "continue"},
		},
		"the live state is too large": {
			fault: func(s *session) { s.live = make([]byte, wire.LiveBytesMax+1) },
			code:  wire.Code_SNAPSHOT_TOO_LARGE,
			want:  []string{"suspend", "freeze", "take live state", "return live state", "resume", "continue"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, alone, func(w *world) {
				tc.fault(w.sessions["a"])
				if err := w.run(); wire.CodeOf(err) != tc.code {
					w.t.Errorf("the source returns %v, want %v", err, tc.code)
				}
				w.checkEnd(wire.Phase_PHASE_ABORTED)
				w.sessions["a"].check(tc.want...)
			})
		})
	}
}

// H11: a session that leaves its batch is served at the source, and the others move. Add a case for each new rule.
func TestSessionLeavesItsBatch(t *testing.T) {
	resumed := []string{"suspend", "freeze", "take live state", "return live state", "resume", "continue"}
	for name, tc := range map[string]struct {
		reason func(*session)
		want   []string
	}{
		"it is not served": {reason: func(s *session) { s.status.Serving = false }},
		"another epoch":    {reason: func(s *session) { s.status.Epoch++ }},
		"a handler runs":   {reason: func(s *session) { s.status.HandlerRuns = true }},
		"many clients":     {reason: func(s *session) { s.status.KnownClients = 17 }},
		"a client is not warm": {
			reason: func(s *session) { s.status.Connected = append(s.status.Connected, "another") },
			want:   []string{"suspend", "continue"},
		},
		"a command stays in flight": {
			reason: func(s *session) { s.settled = make(chan struct{}) },
			want:   []string{"suspend", "freeze", "resume", "continue"},
		},
		"the Freeze hook fails": {
			reason: func(s *session) { s.hookErr = errors.New("busy") },
			want:   []string{"suspend", "freeze", "resume", "continue"},
		},
		"its last change is unknown": {reason: func(s *session) { s.isStale = true }, want: resumed},
		"much live state":            {reason: func(s *session) { s.live = make([]byte, 16<<10+1) }, want: resumed},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, batch, func(w *world) {
				tc.reason(w.sessions["b"])
				rig.Must(w.t, w.run())
				w.checkEnd(wire.Phase_PHASE_PIVOTED)
				w.sessions["a"].checkMoved()
				w.sessions["b"].check(tc.want...)
				w.sessions["c"].checkMoved()
			})
		})
	}
}
