// Package bank is an application that checks messages, tasks and alarms for the simulation and for
// jepsen-lite. Each session is an account. A recurring alarm makes it spend coins: in messages to other
// accounts, on tasks, and on alarms that fail at first. Every coin comes back exactly once, so the sum
// of all coins never changes. An account records other faults in its state, because a handler may run
// without being committed.
package bank

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

// coinsEach is an account's first balance.
const coinsEach = 1000

// account is a session's state.
type account struct {
	Plan
	Coins int
	// Held counts the coins of pending tasks and alarms.
	Held  int
	Ticks int
	// Job numbers the account's tasks.
	Job int
	// Sent and Received hold the number of the last message to and from each account.
	Sent, Received map[string]int
	Counts         Counts
	Faults         []string
}

// Counts are the effects that accounts have committed.
type Counts struct {
	Sent      int `json:"sent"`
	Received  int `json:"received"`
	Returned  int `json:"returned"`
	Results   int `json:"results"`
	Cancelled int `json:"cancelled"`
	Retried   int `json:"retried"` // alarms that succeeded after failures
}

// coin is a message.
type coin struct {
	Number int // within its pair of accounts
	Hops   int // how often it is still passed on
}

var (
	state = handlers.Key[account]("bank")

	start = baton.Method[Plan, struct{}]("bank.start")
	stop  = baton.Method[struct{}, struct{}]("bank.stop")
	audit = baton.Method[struct{}, account]("bank.audit")
	give  = baton.Method[coin, struct{}]("bank.give")
	// progress is called by a task.
	progress = baton.Method[step, struct{}]("bank.progress")

	// jobs announces each new task, in order with the tasks' output.
	jobs   = baton.Topic[int]("bank.jobs")
	output = baton.TaskOutput[step](workTask)
)

const (
	workTask   = "bank.work"
	tickAlarm  = "bank/tick"
	flakyAlarm = "bank/flaky/"
)

// Register adds the application to mux. Alarms of other names go to others.
func Register(mux *handlers.Mux, others func(tx *handlers.Tx, name string, payload []byte) error) {
	work := registerWork(mux)
	handlers.Handle(mux, start, func(tx *handlers.Tx, p Plan) (struct{}, error) {
		if _, started, _ := state.Lookup(tx); started {
			return struct{}{}, nil
		}
		return struct{}{}, errors.Join(
			state.Set(tx, account{Plan: p, Coins: coinsEach, Sent: map[string]int{}, Received: map[string]int{}}),
			tx.SetRecurringAlarm(
				tickAlarm,
				time.Now().Add(p.Period*time.Duration(p.index(tx.Session()))/time.Duration(p.Accounts)),
				p.Period,
				nil,
			),
		)
	})
	handlers.Handle(mux, stop, func(tx *handlers.Tx, _ struct{}) (struct{}, error) {
		tx.CancelAlarm(tickAlarm)
		return struct{}{}, nil
	})
	handlers.HandleRead(mux, audit, func(v *handlers.View, _ struct{}) (account, error) { return state.Get(v) })
	handlers.HandleInternal(mux, give, func(tx *handlers.Tx, c coin) (struct{}, error) {
		return struct{}{}, update(tx, func(a *account) error { return a.receive(tx, c) })
	})
	mux.OnUndeliverable(func(tx *handlers.Tx, _ handlers.Message, _ error) error {
		return update(tx, func(a *account) error {
			a.Coins++
			a.Counts.Returned++
			return nil
		})
	})
	mux.OnAlarm(func(tx *handlers.Tx, name string, payload []byte) error {
		switch {
		case name == tickAlarm:
			return update(tx, func(a *account) error { return a.tick(tx, work) })
		case strings.HasPrefix(name, flakyAlarm):
			return update(tx, func(a *account) error { return a.runFlakyAlarm(payload) })
		}
		return others(tx, name, payload)
	})
}

func registerWork(mux *handlers.Mux) (work handlers.TypedTask[int]) {
	handlers.HandleInternal(mux, progress, func(tx *handlers.Tx, reached step) (struct{}, error) {
		return struct{}{}, update(tx, func(a *account) error { return a.checkOutput(tx, work, reached) })
	})
	work = handlers.Task(mux, workTask, runJob, func(tx *handlers.Tx, reached step, err error) error {
		return update(tx, func(a *account) error {
			a.Coins, a.Held = a.Coins+1, a.Held-1
			a.Counts.Results++
			if err != nil {
				return nil
			}
			return a.checkOutput(tx, work, reached)
		})
	}, handlers.TaskBackoff(100*time.Millisecond), handlers.TaskTimeout(time.Hour)) // no test waits for the timeout
	return work
}

// checkOutput notes a fault unless the running task is that of reached, and the session keeps its steps before that one.
func (a *account) checkOutput(tx *handlers.Tx, work handlers.TypedTask[int], reached step) error {
	outputs, _, err := work.Output(tx, 0)
	steps := 0
	for _, o := range outputs {
		steps = int(o.Index)
		if !o.Discard {
			steps++
			if string(o.Value) != fmt.Sprintf(`{"Job":%d,"Step":%d}`, a.Job, o.Index) {
				a.fault("output %d of task %d is %s", o.Index, a.Job, o.Value)
			}
		}
	}
	if err == nil && (reached != step{a.Job, steps}) {
		a.fault("task %d reported %d steps, but task %d runs, and has %d outputs", reached.Job, reached.Step, a.Job, steps)
	}
	return err
}

// update runs change on the session's account. It fails in a session that has no account yet.
func update(tx *handlers.Tx, change func(*account) error) error {
	a, started, err := state.Lookup(tx)
	if !started {
		return errors.New("no account")
	}
	if err == nil {
		err = change(&a)
	}
	if err != nil {
		return err
	}
	return state.Set(tx, a)
}

func (a *account) fault(format string, args ...any) {
	if len(a.Faults) < 10 {
		a.Faults = append(a.Faults, fmt.Sprintf(format, args...))
	}
}

// tick spends coins. Accounts are out of step with each other, so that short runs do everything.
func (a *account) tick(tx *handlers.Tx, work handlers.TypedTask[int]) error {
	a.Ticks++
	switch turn := a.Ticks + a.index(tx.Session()); turn % 8 {
	case 0, 1, 4: // a long task, then a short task that replaces it; later another short task
		if work.Cancel(tx) {
			a.Counts.Cancelled++
		} else {
			a.Coins, a.Held = a.Coins-1, a.Held+1
		}
		a.Job++
		steps := 4
		if turn%8 == 0 {
			steps = int(2 * min(a.Period, 3*time.Second) / stepTime)
		}
		return errors.Join(jobs.Push(tx, a.Job), work.Start(tx, a.Job*stepsMax+steps))
	case 2:
		a.Coins, a.Held = a.Coins-1, a.Held+1
		until, err := time.Now().Add(time.Second).MarshalText()
		return errors.Join(err, tx.SetAlarm(fmt.Sprint(flakyAlarm, a.Ticks), time.Now(), until))
	case 3:
		return a.send(tx, a.Prefix+"nobody", 0)
	default: // a burst to a neighbour, whose order can be checked; the neighbour answers
		to := a.ID(a.index(tx.Session()) + 1 + turn%3)
		return errors.Join(a.send(tx, to, 0), a.send(tx, to, 2), a.send(tx, to, 0))
	}
}

func (a *account) send(tx *handlers.Tx, to string, hops int) error {
	a.Coins--
	a.Sent[to]++
	a.Counts.Sent++
	return give.Send(tx, to, coin{Number: a.Sent[to], Hops: hops})
}

// receive takes a coin, and passes it back while it has hops left. It refuses some coins, which return.
func (a *account) receive(tx *handlers.Tx, c coin) error {
	if c.Number%7 == 0 {
		return baton.AppError("refused", "on purpose")
	}
	if last := a.Received[tx.Sender()]; c.Number <= last {
		a.fault("message %d from %s arrived after message %d", c.Number, tx.Sender(), last)
	}
	a.Received[tx.Sender()] = c.Number
	a.Coins++
	a.Counts.Received++
	if c.Hops > 0 {
		return a.send(tx, tx.Sender(), c.Hops-1)
	}
	return nil
}

// runFlakyAlarm fails until the time in its payload.
func (a *account) runFlakyAlarm(payload []byte) error {
	var until time.Time
	if err := until.UnmarshalText(payload); err != nil || time.Now().Before(until) {
		return errors.Join(err, errors.New("too early, on purpose"))
	}
	a.Coins, a.Held = a.Coins+1, a.Held-1
	a.Counts.Retried++
	return nil
}

const (
	stepTime = 80 * time.Millisecond
	stepsMax = 100
)

// step is an output of a task.
type step struct{ Job, Step int }

// runJob emits its steps, with a checkpoint after every second step. The first attempt of every other
// job fails after its third step; the others then call their session. in is the job's number times stepsMax, plus its steps.
func runJob(t *handlers.TaskCtx, in int) (reached step, err error) {
	job, next := in/stepsMax, 0
	if _, err := t.Resume(&next); err != nil {
		return step{}, err
	}
	for ; next < in%stepsMax && err == nil; next++ {
		select {
		case <-time.After(stepTime):
		case <-t.Done():
			return step{}, t.Err()
		}
		switch err = t.Emit(step{job, next}); {
		case err != nil:
		case next%2 == 1:
			err = t.Checkpoint(next + 1)
		case next == 2 && job%2 == 0 && t.Attempt() == 1:
			err = errors.New("failed on purpose")
		case next%8 == 2:
			_, err = progress.Call(t, t, step{job, next + 1})
		}
	}
	return step{job, next}, err
}
