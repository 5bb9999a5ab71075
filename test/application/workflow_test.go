package application

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
)

// The tests of workflows that need the log, such as those of quotas, are in package batontest.

func TestWorkflowTellsEarlySecondAndLateAnswersTheTruth(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		wantCode(t, f.tryResolve("early", "before the start"), baton.CodeWaitEnded)
		f.start(f.stepWith("slow", takes(time.Minute)), wait("early"), wait("late"), wait("timely"), wait("last"))
		f.resolve("early", "first")
		wantCode(t, f.tryResolve("early", "second"), baton.CodeWaitEnded)
		f.resolve("slow", "a handler cannot resolve a step")
		f.Advance(day + time.Hour)
		wantCode(t, f.tryResolve("late", "too late"), baton.CodeWaitEnded)
		wantCode(t, f.try(f.s, func(tx *handlers.Tx) error {
			return errors.Join(f.task.Resolve(tx, "timely", "rolled back"), errors.New("the handler fails"))
		}), baton.CodeHandlerError)
		f.resolve("timely", "second")
		wantCode(t, f.tryResolve("timely", "again"), baton.CodeWaitEnded)
		f.resolve("last", "third")
		f.wantResults("first timeout second third")
		wantCode(t, f.tryResolve("other", "after the end"), baton.CodeWaitEnded)
	})
}

func TestWorkflowAnswerRacesTheTimeout(t *testing.T) {
	for _, offset := range []time.Duration{-time.Microsecond, 0, 0, 0, time.Microsecond} {
		runWorkflow(t, func(t *testing.T, f *workflow) {
			f.start(wait("gate"))
			time.Sleep(day + offset)
			if err := f.tryResolve("gate", "answer"); err == nil {
				f.wantResults("answer")
			} else {
				wantCode(t, err, baton.CodeWaitEnded)
				f.wantResults("timeout")
			}
		})
	}
}

func TestWorkflowMisuseFailsInTheFirstRun(t *testing.T) {
	slow := takes(time.Second)
	for name, c := range map[string]struct {
		code func(*workflow) code
		hint string
	}{
		"two steps in two goroutines": {func(f *workflow) code {
			return together(f.stepWith("a", slow), f.stepWith("b", slow))
		}, "handlers.All("},
		"two waits in two goroutines": {func(*workflow) code { return together(wait("a"), wait("b")) }, "handlers.WaitFor["},
		"a wait races a step": {func(f *workflow) code {
			return together(f.stepWith("a", takes(time.Minute)), sequence(slow, wait("b")))
		}, "handlers.WaitFor["},
		"nested steps":     {func(f *workflow) code { return f.stepWith("a", caught(f.step("b"))) }, "cannot be nested"},
		"a wait in a step": {func(f *workflow) code { return f.stepWith("a", wait("b")) }, "outside any step"},
		"a repeated name":  {func(f *workflow) code { return sequence(f.step("a"), wait("a")) }, `"a-2"`},
		"a loose read":     {func(f *workflow) code { return sequence(reads, f.step("a")) }, "reads the session outside"},
		"a loose output":   {func(f *workflow) code { return sequence(f.step("a"), emits("x"), wait("b")) }, "emits outside"},
		"a group emits":    {func(f *workflow) code { return f.group(emits("x"), reads) }, "a step of a group emits"},
		"an empty name":    {func(f *workflow) code { return f.step("") }, "invalid name"},
		"an unfinished step": {func(f *workflow) code {
			return func(t *handlers.TaskCtx) (string, error) {
				go f.stepWith("a", takes(time.Minute))(t)
				return slow(t)
			}
		}, ""}, // its code has returned before the error
	} {
		t.Run(name, func(t *testing.T) {
			runWorkflow(t, func(t *testing.T, f *workflow) {
				var runs atomic.Int64
				f.start(countsRuns(&runs), caught(c.code(f)))
				f.wantHeld()
				if runs.Load() != 1 || !strings.Contains(fmt.Sprint(f.over), c.hint) {
					t.Errorf("%d runs have ended with %v; want one, and the hint %s", runs.Load(), f.over, c.hint)
				}
			})
		})
	}
}

func countsRuns(runs *atomic.Int64) code {
	return func(*handlers.TaskCtx) (string, error) {
		runs.Add(1)
		return "", nil
	}
}

func TestWorkflowUsesItsSessionInStepsAndAfterThem(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.start(f.stepWith("load", reads), f.group(reads, reads), wait("gate"), reads, emits("last"))
		f.resolve("gate", "go")
		f.wantResults("+ go")
	})
}

func TestWorkflowRetriesAStepOfAGroupWithoutItsSibling(t *testing.T) {
	for name, left := range map[string]code{"the sibling ends first": returns("paid"), "last": sequence(takes(time.Minute), returns("paid"))} {
		t.Run(name, func(t *testing.T) {
			runWorkflow(t, func(t *testing.T, f *workflow) {
				f.start(f.group(left, sequence(takes(time.Second), failsUntil(3))), f.stepWith("next", failsUntil(1)))
				f.wantResults("paid+3 1")
				f.wantEffects("left", "right", "right", "right", "next")
			})
		})
	}
}

func TestWorkflowSeesTheSameErrorAfterADeploy(t *testing.T) {
	for want, failure := range map[string]error{
		"declined":        baton.AppError("declined", "no funds"),
		"handler_error":   context.Canceled,
		"unknown_session": &baton.Error{Code: baton.CodeUnknownSession, Message: "gone"},
	} {
		runWorkflow(t, func(t *testing.T, f *workflow) {
			f.limits = map[string]int{"pay": 3}
			var seen []string
			observe := func(step code) code {
				return func(task *handlers.TaskCtx) (string, error) {
					_, err := step(task)
					if task.Err() == nil {
						seen = append(seen, fmt.Sprintf("%T %v %v %v", err, baton.CodeOf(err), err, errors.Is(err, context.Canceled)))
					}
					return "", nil
				}
			}
			f.start(observe(f.stepWith("pay", fails(failure))), wait("gate"))
			f.AwaitTasks("s")
			f.deploy(observe(f.step("pay")), wait("gate"))
			f.resolve("gate", "go")
			f.wantResults("go")
			if want == "declined" {
				f.wantEffects("pay")
			} else {
				f.wantEffects("pay", "pay", "pay")
			}
			if len(seen) != 2 || seen[0] != seen[1] || !strings.Contains(seen[0], want) {
				t.Errorf("the task has seen %q, want %s twice", seen, want)
			}
		})
	}
}

func TestWorkflowGetsTheStoredResult(t *testing.T) {
	largest := strings.Repeat("x", wire.ValueBytesMax-len(`""`))
	size := func(part code) code {
		return func(t *handlers.TaskCtx) (string, error) {
			result, err := part(t)
			return fmt.Sprint(len(result) == len(largest)), err
		}
	}
	type receipt struct{ Public, private string }
	runWorkflow(t, func(t *testing.T, f *workflow) {
		lossy := func(task *handlers.TaskCtx) (string, error) {
			r, err := handlers.Step(task, "lossy", func(context.Context, string) (receipt, error) { return receipt{"a", "b"}, nil })
			if r.private != "" {
				t.Error("the task has got more than was committed")
			}
			return r.Public, err
		}
		f.start(lossy,
			size(f.stepWith("large", returns(largest))), size(f.stepWith("large too", returns(largest))), size(wait("gate")))
		wantCode(t, f.try(f.s, func(tx *handlers.Tx) error { return f.task.Resolve(tx, "gate", largest+"x") }), baton.CodeValueTooLarge)
		f.Move("s")
		f.resolve("gate", largest)
		f.wantResults("a true true true")
		f.wantEffects("large", "large too")
	})
}

func TestWorkflowThatCatchesAWaitRunsNoStep(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.start(func(task *handlers.TaskCtx) (string, error) {
			value, err := wait("gate")(task)
			if err != nil {
				return sequence(caught(f.step("refund")), caught(f.commit("undo", notes("undone"))), caught(emits("x")))(task)
			}
			return value, nil
		})
		f.wantResults()
		f.resolve("gate", "go")
		f.wantResults("go")
		f.wantEffects()
		if pushes := f.s.Pushes(); len(pushes) != 0 {
			t.Errorf("pushes: %+v", pushes)
		}
	})
}

func TestWorkflowIsHeldByChangedCodeUntilARollback(t *testing.T) {
	asNumber := func(t *handlers.TaskCtx) (string, error) {
		_, err := handlers.Step(t, "charge", func(context.Context, string) (int, error) { return 1, nil })
		return "", err
	}
	for name, changed := range map[string]func(*workflow) code{
		"a renamed step":   func(f *workflow) code { return sequence(caught(f.step("pay")), wait("gate")) },
		"a renamed wait":   func(f *workflow) code { return sequence(f.step("charge"), wait("door")) },
		"an inserted step": func(f *workflow) code { return sequence(f.step("charge"), f.step("check"), wait("gate")) },
		"a removed step":   func(f *workflow) code { return sequence(wait("gate"), f.step("ship")) },
		"an early return":  func(f *workflow) code { return f.step("charge") },
		"an error":         func(*workflow) code { return fails(handlers.Permanent(errors.New("a bug"))) },
		"a loose output":   func(f *workflow) code { return sequence(emits("x"), f.step("charge"), wait("gate")) },
		"another type":     func(f *workflow) code { return sequence(caught(asNumber), wait("gate"), f.step("ship")) },
	} {
		t.Run(name, func(t *testing.T) {
			runWorkflow(t, func(t *testing.T, f *workflow) {
				original := sequence(f.step("charge"), wait("gate"), f.step("ship"))
				f.start(original)
				f.deploy(changed(f))
				f.resolve("gate", "go")
				f.Advance(10 * time.Minute)
				f.wantResults()
				f.wantKept("s", 1)
				f.wantEffects("charge")
				wantCode(t, f.try(f.s, func(tx *handlers.Tx) error { return f.task.Start(tx, none{}) }), baton.CodeTaskRunning)

				f.deploy(original)
				f.Advance(5 * time.Minute)
				f.wantResults("charge go ship")
				f.wantKept("s", 0)
				f.wantEffects("charge", "ship")
			}, handlers.TaskAttempts(1))
		})
	}
}

func TestWorkflowRunsAnAppendedStep(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.start(f.step("charge"), wait("gate"))
		f.deploy(f.stepWith("charge", returns("another body")), wait("gate"), f.step("mail"))
		f.resolve("gate", "go")
		f.wantResults("charge go mail")
		f.wantEffects("charge", "mail")
	})
}

// The step may have had its effect, although it has no outcome.
func TestWorkflowIsHeldIfAPendingStepIsRenamed(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		charge := f.stepWith("charge", sequence(emits("trying"), failsUntil(2), takes(time.Minute), failsUntil(2)))
		f.start(charge)
		f.deploy(f.step("pay"))
		f.Advance(time.Hour)
		f.wantKept("s", 1)
		f.retry("s")
		f.wantKept("s", 1)

		f.deploy(charge)
		f.retry("s")
		f.wantKept("s", 0) // while the step runs
		f.wantEffects("charge", "charge")
		f.wantResults("2 2") // the tries of the held task have used no attempt
		var discards int
		for _, o := range batontest.Received(f.s, flowOutput) {
			if o.Discard {
				discards++
			}
		}
		if got := batontest.Emitted(f.s, flowOutput, ""); discards != 1 || len(got) != 1 {
			t.Errorf("the client has %q after %d discards, want only that of the failed attempt", got, discards)
		}
	}, handlers.TaskAttempts(2))
}

func TestWorkflowRunsOldAndNewCodeInTurn(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		former := sequence(f.step("a"), wait("1"), f.step("b"), wait("2"))
		later := sequence(former, f.step("c"), wait("3"), f.step("d"))
		f.start(later)
		f.deploy(former)
		f.resolve("1", "x")
		f.deploy(later)
		f.resolve("2", "y")
		f.deploy(former) // it would end the task without the step "d"
		f.resolve("3", "z")
		f.wantKept("s", 1)
		f.Move("s")
		f.CrashOwner("s")
		f.deploy(later)
		f.Advance(time.Minute)
		f.wantResults("a x b y c z d")
		f.wantEffects("a", "b", "c", "d")
	})
}

func TestWorkflowOutputsArriveOnceAcrossWaits(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.start(f.stepWith("a", emits("a")), wait("1"), f.stepWith("b", emits("b")), wait("2"),
			f.stepWith("c", sequence(emits("c"), failsUntil(2))), emits("d"))
		f.resolve("1", "go")
		f.Advance(day)
		f.wantResults("go timeout 2")
		var got []string
		for _, o := range batontest.Received(f.s, flowOutput) {
			got = append(got, fmt.Sprint(o.Index, o.Value, o.Discard))
		}
		if want := []string{"0afalse", "1bfalse", "2cfalse", "2true", "2cfalse", "3dfalse"}; !slices.Equal(got, want) {
			t.Errorf("the client has got %q, want %q", got, want)
		}
	})
}

func TestWorkflowThatIsStartedAgainHasAFreshJournal(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		restart := func(value string) func(*handlers.Tx) error {
			return func(tx *handlers.Tx) error {
				f.task.Cancel(tx)
				clear(f.keys) // the new task has other keys
				return errors.Join(f.task.Start(tx, none{}), f.task.Resolve(tx, "early", value))
			}
		}
		f.start(f.step("a"), wait("gate"), wait("early"))
		f.resolveEarly("early", "stale")
		firstKey := f.keys["a"]
		f.do(f.s, restart("fresh"))
		if f.keys["a"] == firstKey {
			t.Error("the steps of two tasks have one key")
		}
		f.onDone = restart("from done")
		f.resolve("gate", "1")
		f.onDone = nil
		f.resolve("gate", "2")
		f.wantResults("a 1 fresh", "a 2 from done")
		f.wantEffects("a", "a", "a")
	})
}

// The route by which an operator discards the task is in TestDiscardedWorkflowLeavesNoJournal of package batontest.
func TestWorkflowLeavesNoJournal(t *testing.T) {
	hook := func(mux *handlers.Mux) {
		mux.OnAlarmFailure(func(*handlers.Tx, string, []byte, error) error { return nil })
	}
	for name, end := range map[string]func(*workflow){
		"result": func(f *workflow) { f.resolve("gate", "go") },
		"error": func(f *workflow) {
			f.deploy(f.step("a"), wait("gate"), fails(baton.AppError("no", "")))
			f.resolve("gate", "go")
		},
		"cancellation": func(f *workflow) {
			f.do(f.s, func(tx *handlers.Tx) error {
				f.task.Cancel(tx)
				return nil
			})
		},
		"result handler that fails once": func(f *workflow) {
			f.bugs.breakKinds(handlers.KindTaskResult)
			f.resolve("gate", "go")
			f.wantSteps("a", "gate") // for the next run of the result handler
			f.bugs.breakKinds()
		},
		"retry of a kept result": func(f *workflow) {
			f.bugs.breakKinds(handlers.KindTaskResult, handlers.KindAlarmFailure)
			f.resolve("gate", "go")
			f.AwaitTasks("s")
			f.wantSteps("a", "gate")
			wantCode(f.t, f.tryResolve("other", "late"), baton.CodeWaitEnded)
			f.bugs.breakKinds()
			f.retry("s")
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWorkflowWith(t, hook, func(t *testing.T, f *workflow) {
				f.start(f.step("a"), wait("gate"))
				f.wantSteps("a", "gate")
				end(f)
				f.AwaitTasks("s")
				f.wantSteps()
			})
		})
	}
}

func TestWorkflowIsCancelledAtOnceAndShowsItsOutcomes(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		noteOutcomes := func(tx *handlers.Tx) error {
			steps, err := f.task.Steps(tx)
			a, b, c := steps["a"], steps["b"], steps["c"]
			return errors.Join(err, note(tx, "%v %s, %v %v, %v %v", a.OK, a.Result, b.OK, baton.CodeOf(b.Err), c.TimedOut, c.Pending))
		}
		f.start(f.step("a"), caught(f.stepWith("b", fails(handlers.Permanent(errors.New("no"))))), wait("c"),
			f.stepWith("slow", takes(time.Minute)), f.step("last"))
		f.do(f.s, noteOutcomes)
		f.Advance(day)
		f.do(f.s, func(tx *handlers.Tx) error {
			f.task.Cancel(tx)
			return noteOutcomes(tx)
		})
		f.Advance(time.Hour)
		f.wantEffects("a", "b", "slow")

		clear(f.keys)
		f.onDone = noteOutcomes
		f.start(f.step("a"))
		f.wantResults(`true "a", false handler_error, false true`, `true "a", false handler_error, true false`,
			"a", `true "a", false ok, false false`)
	})
}

func TestWorkflowSurvivesMovesAndCrashes(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		slow := takes(time.Minute)
		f.start(f.stepWith("moved", slow), f.commit("1", notes("first")), wait("gate"),
			f.stepWith("crashed", slow), f.commit("2", notes("second")), wait("nap"))
		f.Move("s")
		f.AwaitTasks("s")
		f.Move("s")
		f.CrashOwner("s")
		f.resolve("gate", "go")
		f.CrashOwner("s")
		f.AwaitTasks("s")
		f.Advance(day / 2)
		f.CrashOwner("s")
		f.Move("s")
		f.Advance(day/2 - time.Second)
		f.wantResults("first", "second")
		f.Advance(time.Second)
		f.wantResults("first", "second", "1 go 2 timeout")
		f.wantEffects("moved", "crashed", "crashed")
	})
}

func TestWorkflowRunsThirtyDays(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long: make test-long")
	}
	runWorkflow(t, func(t *testing.T, f *workflow) {
		began := time.Now()
		f.start(func(task *handlers.TaskCtx) (string, error) {
			for i := range 30 {
				if err := handlers.Sleep(task, fmt.Sprint("day ", i), day); err != nil {
					return "", err
				}
				if _, err := f.step(fmt.Sprint("mail ", i))(task); err != nil {
					return "", err
				}
			}
			return time.Since(began).String(), nil
		})
		f.s.Leave()
		f.wantResults() // AwaitTasks lets no time pass for a wait
		f.wantEffects()
		f.Advance(30 * day)
		f.wantJournal("s", "720h0m0s")
		if len(f.effects) != 30 {
			t.Errorf("the steps %q have run", f.effects)
		}
	})
}

func TestWorkflowCountsTheAttemptsOfEachStepAcrossACrash(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.limits = map[string]int{"a": 3, "b": 3}
		down := sequence(takes(time.Minute), fails(errors.New("down")))
		f.start(f.stepWith("a", failsUntil(3)), f.stepWith("b", down))
		f.Advance(90 * time.Second)
		f.wantEffects("a", "a", "a", "b", "b")
		f.CrashOwner("s")
		f.wantResults("handler_error")
		f.wantEffects("a", "a", "a", "b", "b", "b")
	})
}

func TestWorkflowOutlastsTheTimeLimit(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		slow := takes(50 * time.Second)
		f.start(f.stepWith("a", slow), f.group(slow, slow), f.commit("b", notes("b")), f.stepWith("c", slow), slow)
		f.wantResults("b", "+ b")
	}, handlers.TaskAttempts(1), handlers.TaskTimeout(time.Minute))
}

func TestWorkflowGetsTheTimeoutOfAStep(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		hang := takes(time.Hour)
		f.limits = map[string]int{"a": 2}
		f.start(caught(f.stepWith("a", caught(hang))), f.stepWith("refund", failsUntil(3)))
		f.wantResults("task_lost 3")
		f.wantEffects("a", "a", "refund", "refund", "refund") // neither limit applies to the refund
	}, handlers.TaskAttempts(2), handlers.TaskTimeout(time.Minute))
}

func TestWorkflowIsHeldWhenItsJournalIsFull(t *testing.T) {
	for name, c := range map[string]struct{ resultBytes, runs int }{
		"names": {0, wire.JournalNamesMax},
		"bytes": {1_000_000, wire.JournalBytesMax/1_000_000 + 1},
	} {
		t.Run(name, func(t *testing.T) {
			runWorkflow(t, func(t *testing.T, f *workflow) {
				var runs int
				f.start(func(task *handlers.TaskCtx) (string, error) {
					for i := 0; task.Err() == nil; i++ {
						_, _ = handlers.Step(task, fmt.Sprint(i), func(context.Context, string) (string, error) {
							runs++
							return strings.Repeat("x", c.resultBytes), nil
						})
					}
					return "", nil
				})
				f.Advance(2 * time.Second)
				f.wantHeld()
				if runs != c.runs {
					t.Errorf("%d steps have run, want %d", runs, c.runs)
				}
			})
		})
	}
}

func TestWorkflowCheckpointEndsWithItsStep(t *testing.T) {
	// resumes returns the checkpoint that the attempt has found, and saves another.
	resumes := func(next string) code {
		return func(t *handlers.TaskCtx) (string, error) {
			found := "nothing"
			_, err := t.Resume(&found)
			return found, errors.Join(err, t.Checkpoint(next))
		}
	}
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.start(
			f.stepWith("a", sequence(resumes("of-a"), failsUntil(2))),
			f.stepWith("b", resumes("of-b")), // in the attempt that has run "a"
			f.stepWith("c", sequence(failsUntil(2), resumes("of-c"))),
			wait("gate"),
			resumes("last"),
		)
		f.Advance(2 * day)
		f.wantResults("of-a 2 nothing 2 nothing timeout nothing")
	})
}

func TestWorkflowCommitTakesEffectOnce(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		var flakyRuns, refusedRuns int
		flaky := func(tx *handlers.Tx) error {
			flakyRuns++
			if flakyRuns == 1 {
				return errors.Join(note(tx, "rolled back"), errors.New("not yet"))
			}
			return errors.Join(note(tx, "paid"), f.task.Resolve(tx, "own", "resolved"))
		}
		refused := func(tx *handlers.Tx) error {
			refusedRuns++
			return errors.Join(note(tx, "rolled back"), baton.AppError("sold_out", ""))
		}
		f.start(f.commit("flaky", flaky), caught(f.commit("refused", refused)), wait("own"), wait("gate"))
		f.Advance(2 * day)
		f.wantResults("paid", "flaky application_error resolved timeout")
		if flakyRuns != 2 || refusedRuns != 1 {
			t.Errorf("the handlers have run %d and %d times", flakyRuns, refusedRuns)
		}
	})
}

func TestWorkflowStopsAtACommitThatEndsIt(t *testing.T) {
	t.Run("cancellation", func(t *testing.T) {
		runWorkflow(t, func(t *testing.T, f *workflow) {
			cancel := func(tx *handlers.Tx) error { return note(tx, "cancelled %v", f.task.Cancel(tx)) }
			f.start(f.step("a"), caught(f.commit("end", cancel)), f.step("b"))
			f.wantResults("cancelled true")
			f.wantEffects("a")
			f.wantSteps()
		})
	})
	t.Run("close", func(t *testing.T) {
		runWorkflow(t, func(t *testing.T, f *workflow) {
			f.start(f.step("a"), caught(f.commit("end", (*handlers.Tx).Destroy)), f.step("b"))
			f.Advance(time.Hour)
			f.wantEffects("a")
			if f.Owner("s") != "" {
				t.Error("the session has not ended")
			}
		})
	})
}

// textCodec encodes a string as its bytes.
type textCodec struct{}

func (textCodec) Marshal(v any) ([]byte, error) { return []byte(v.(string)), nil }

func (textCodec) Unmarshal(data []byte, v any) error {
	*v.(*string) = string(data)
	return nil
}

func TestWorkflowCommitKeepsAReplyThatIsNotJSON(t *testing.T) {
	echo := baton.Method[string, string]("echo").WithCodec(textCodec{})
	register := func(mux *handlers.Mux) {
		handlers.HandleInternal(mux, echo, func(_ *handlers.Tx, text string) (string, error) { return text, nil })
	}
	runWorkflowWith(t, register, func(t *testing.T, f *workflow) {
		f.start(func(task *handlers.TaskCtx) (string, error) {
			for i, text := range []string{"", "text", "\x00\xff", "null", " 1\n", "[1,\n 2]", `"<é>"`, "\"\xff\""} {
				if got, err := handlers.Commit(task, fmt.Sprint(i), echo, text); got != text || err != nil {
					t.Errorf("got %q, %v; want %q", got, err, text)
				}
			}
			return wait("gate")(task)
		})
		f.resolve("gate", "go")
		f.wantResults("go")
	})
}

func TestWorkflowWithARenamedWaitIsHeldInsteadOfTimingOut(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.start(wait("approval"), f.step("refund"))
		f.AwaitTasks("s")
		f.deploy(wait("decision"), f.step("refund"))
		wantCode(t, f.tryResolve("decision", "yes"), baton.CodeOtherWait)
		f.wantSteps("approval")
		f.Advance(2 * day)
		f.wantKept("s", 1)
		f.wantEffects()
	})
}

func TestWorkflowRecordsThatItHasPassedAnEarlyAnswer(t *testing.T) {
	for name, next := range map[string]func(*workflow) code{
		"a step":               func(f *workflow) code { return f.step("next") },
		"a step that is tried": func(f *workflow) code { return f.stepWith("next", failsUntil(2)) },
		"a commit":             func(f *workflow) code { return f.commit("next", func(*handlers.Tx) error { return nil }) },
		"a wait":               func(*workflow) code { return returns("") },
	} {
		t.Run(name, func(t *testing.T) {
			runWorkflow(t, func(t *testing.T, f *workflow) {
				var reached []bool
				observe := func(t *handlers.TaskCtx) (string, error) {
					reached = append(reached, t.HasReached("early"))
					return "", nil
				}
				original := sequence(wait("first"), observe, wait("early"), next(f), wait("last"))
				f.start(original)
				f.resolveEarly("early", "yes")
				f.resolve("first", "go")
				f.AwaitTasks("s")

				f.deploy(wait("first"), next(f), wait("last"))
				f.resolve("last", "go")
				f.wantKept("s", 1)
				f.deploy(original)
				f.retry("s")
				f.wantKept("s", 0)
				if reached[0] || !reached[len(reached)-1] {
					t.Errorf("in its attempts, the task has reached the wait: %v", reached)
				}
			})
		})
	}
}

func TestWorkflowKeepsItsDeadlineAfterAnEarlyAnswer(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.start(wait("first"), f.step("between"), wait("second"))
		f.Advance(day - time.Hour)
		f.resolveEarly("second", "early")
		f.Advance(time.Hour - time.Minute)
		f.wantEffects()
		f.Advance(2 * time.Minute)
		f.wantResults("timeout between early")
	})
}

func TestWorkflowAnswersInOneHandlerReachTheirWaits(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		f.start(wait("first"), wait("second"))
		f.AwaitTasks("s")
		f.do(f.s, func(tx *handlers.Tx) error {
			return errors.Join(f.task.ResolveEarly(tx, "second", "b"), f.task.Resolve(tx, "first", "a"))
		})
		f.wantResults("a b")
	})
}

func TestWorkflowFollowsItsFormerPathInChangedCode(t *testing.T) {
	for name, c := range map[string]struct {
		former func(*workflow) code
		want   string
	}{
		"past it":          {func(f *workflow) code { return sequence(f.step("charge"), wait("gate")) }, "charge go"},
		"after it has run": {func(f *workflow) code { return sequence(f.step("check"), f.step("charge"), wait("gate")) }, "check charge go"},
	} {
		t.Run(name, func(t *testing.T) {
			runWorkflow(t, func(t *testing.T, f *workflow) {
				f.start(c.former(f))
				f.AwaitTasks("s")
				f.deploy(func(t *handlers.TaskCtx) (string, error) {
					if t.HasReached("check") || !t.HasReached("charge") {
						return sequence(f.step("check"), f.step("charge"), wait("gate"))(t)
					}
					return sequence(f.step("charge"), wait("gate"))(t)
				})
				f.resolve("gate", "go")
				f.wantResults(c.want)
			})
		})
	}
}

func TestWorkflowCommitHasOneKeyInAllAttempts(t *testing.T) {
	runWorkflow(t, func(t *testing.T, f *workflow) {
		var keys []string
		failOnce := func(tx *handlers.Tx) error {
			keys = append(keys, tx.Fence().IdempotencyKey())
			if len(keys) == 1 {
				return errors.New("the handler fails")
			}
			return nil
		}
		f.start(f.commit("first", failOnce), f.commit("second", failOnce))
		f.wantResults("first second")
		if len(keys) != 3 || keys[0] != keys[1] || keys[1] == keys[2] {
			t.Errorf("the handlers have got the keys %q", keys)
		}
	})
}
