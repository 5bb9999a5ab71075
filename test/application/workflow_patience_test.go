package application

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

func TestWorkflowOutlastsTrouble(t *testing.T) {
	panics := func(*handlers.TaskCtx) (string, error) { panic("a bug") }
	commits := func(method string, input any) code {
		return caught(func(t *handlers.TaskCtx) (string, error) {
			return handlers.Commit(t, "b", baton.Method[any, string](method), input)
		})
	}
	for name, trouble := range map[string]func(*workflow) code{
		"a step fails": func(f *workflow) code { return caught(f.stepWith("b", fails(errors.New("down")))) },
		"a step hangs": func(f *workflow) code { return caught(f.stepWith("b", takes(day))) },
		"a commit fails": func(f *workflow) code {
			return caught(f.commit("b", func(*handlers.Tx) error { return errors.New("a bug") }))
		},
		"a commit has no handler":           func(*workflow) code { return commits("missing", 1) },
		"a commit's input cannot be read":   func(*workflow) code { return commits(runAction.Name(), []int{1}) },
		"a commit's input cannot be stored": func(*workflow) code { return commits(runAction.Name(), "\xff") },
		"a bug outside the steps":           func(*workflow) code { return panics },
		"a wrapped refusal":                 func(*workflow) code { return fails(handlers.Permanent(&baton.Error{Code: baton.CodeBadPayload})) },
		"the task's result is too large":    func(*workflow) code { return returns(strings.Repeat("x", wire.ValueBytesMax)) },
	} {
		t.Run(name, func(t *testing.T) {
			runWorkflow(t, func(t *testing.T, f *workflow) {
				f.start(f.step("a"), trouble(f))
				f.Advance(10 * time.Minute)
				for range 20 { // it is listed during its attempts too
					f.Advance(30 * time.Second)
					f.wantKept("s", 1)
				}
				f.deploy(f.step("a"), f.step("b"), wait("gate"))
				f.Advance(6 * time.Minute)
				f.wantKept("s", 0)
				f.resolve("gate", "go")
				f.wantResults("a b go")
			}, handlers.TaskTimeout(time.Minute))
		})
	}
}

func TestWorkflowGetsThePermanentErrorOfACommit(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.start(f.commit("a", func(*handlers.Tx) error { return handlers.Permanent(errors.New("no")) }))
		f.wantResults("handler_error")
	})
}

func TestWorkflowNeitherRepeatsNorCompensatesAStepWithoutAResult(t *testing.T) {
	for name, result := range map[string]string{"invalid": "\xff", "too large": strings.Repeat("x", wire.ValueBytesMax)} {
		t.Run(name, func(t *testing.T) {
			runWorkflow(t, func(t *testing.T, f *workflow) {
				f.start(caught(f.group(takes(day), returns(result))), f.step("refund"))
				f.Advance(day)
				f.CrashOwner("s")
				f.wantHeld()
				f.wantEffects("left", "right")
				f.deploy(f.group(returns("a"), returns("b")))
				f.retry("s")
				f.wantResults("a+b")
			}, handlers.TaskAttempts(2))
		})
	}
}

func TestWorkflowStopsAtAStepThatKeepsKillingItsNode(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.start(caught(f.stepWith("a", takes(time.Minute))))
		for range 5 {
			f.CrashOwner("s")
			f.Advance(5 * time.Second)
		}
		f.Advance(day)
		f.wantHeld()
		f.wantEffects("a", "a", "a", "a", "a")
		f.retry("s")
		f.wantResults("")
	})
}

func TestWorkflowIsHeldIfTheLastAttemptOfAStepIsLost(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.limits = map[string]int{"charge": 1}
		f.start(caught(f.stepWith("charge", takes(time.Minute))))
		f.CrashOwner("s")
		f.Advance(time.Hour)
		f.wantHeld()
		f.wantEffects("charge")
		f.retry("s")
		f.wantResults("")
	})
}

func TestLimitOfATaskDoesNotEndItsLostFirstStep(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.start(f.stepWith("charge", takes(time.Minute)), f.step("ship"))
		f.CrashOwner("s")
		f.Advance(time.Hour)
		f.wantEffects("charge", "charge", "ship")
	}, handlers.TaskAttempts(1))
}

func TestAnswerToAWaitThatIsOverIsNeverDropped(t *testing.T) {
	var task handlers.TypedTask[none]
	run(t, func(mux *handlers.Mux) {
		task = handlers.Task(mux, "flow", func(t *handlers.TaskCtx, _ none) (none, error) {
			return none{}, handlers.Sleep(t, "nap", time.Hour)
		}, func(*handlers.Tx, none, error) error { return nil })
		answer := func(tx *handlers.Tx) error { return task.Resolve(tx, "approval", true) }
		handlers.HandleInternal(mux, tell, func(tx *handlers.Tx, _ string) (none, error) { return none{}, answer(tx) })
		mux.OnAlarm(func(tx *handlers.Tx, _ string, _ []byte) error { return answer(tx) })
		mux.OnUndeliverable(func(tx *handlers.Tx, _ handlers.Message, err error) error { return note(tx, "%v", baton.CodeOf(err)) })
	}, func(t *testing.T, a *app) {
		s, sender := a.open("s"), a.open("sender")
		a.do(s, setAlarm(0))
		a.do(sender, send("s", "yes"))
		a.Advance(time.Minute)
		a.wantKept("s", 1)
		a.do(s, func(tx *handlers.Tx) error { return task.Start(tx, none{}) })
		a.do(sender, send("s", "yes"))
		a.wantJournal("sender", "wait_ended", "other_wait")
	})
}

func TestTaskWhoseCallAnswersTooLateIsHeld(t *testing.T) {
	var task handlers.TypedTask[none]
	run(t, func(mux *handlers.Mux) {
		task = handlers.Task(mux, "charge", func(t *handlers.TaskCtx, _ none) (none, error) {
			return tell.Call(t, t, "paid")
		}, func(*handlers.Tx, none, error) error { return nil })
		handlers.HandleInternal(mux, tell, func(tx *handlers.Tx, _ string) (none, error) {
			return none{}, task.WithKey("ended").Resolve(tx, "payment", true)
		})
	}, func(t *testing.T, a *app) {
		a.do(a.open("s"), func(tx *handlers.Tx) error { return task.Start(tx, none{}) })
		a.Advance(time.Minute)
		a.wantKept("s", 1)
	})
}

func TestTaskOfAStreamKeepsItsLimitWhenTheReaderLeaves(t *testing.T) {
	run(t, func(mux *handlers.Mux) {
		speak := handlers.Task(mux, "speak", func(*handlers.TaskCtx, string) (none, error) {
			return none{}, errors.New("the prompt is too long")
		}, func(tx *handlers.Tx, _ none, _ error) error { return note(tx, "given up") })
		serveTalk(talkHooks{
			Open:  func(tx *handlers.Tx, s *talkServer, _ int) error { return speak.Start(tx, s.ID()) },
			Close: func(*handlers.Tx, *talkServer, handlers.StreamEnd) error { return nil },
		})(mux)
	}, func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 0)
		a.Advance(2 * time.Second)
		rig.Must(t, st.Close(t.Context()))
		a.Advance(time.Minute)
		a.wantJournal("s", "given up")
	})
}
