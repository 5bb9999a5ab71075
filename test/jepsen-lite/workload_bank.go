package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-cluster/baton/test/bank"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
)

// Accounts exchange messages, and run tasks and alarms that fail at first; see package bank.

const (
	// bankRate is how many recurring alarms of all accounts run in a second.
	bankRate = 30
	// bankLimit is how long the coins may take to come back in a healed cluster.
	bankLimit = 60 * time.Second
)

// openBank starts the accounts. Faults also move them.
func (t *torture) openBank(ctx context.Context) (err error) {
	plan := bank.Plan{Prefix: "jl-account-", Accounts: t.accounts, Period: max(time.Duration(t.accounts)*time.Second/bankRate, time.Second)}
	t.bank, err = bank.Open(ctx, t.load.clients[0], plan)
	for i := range min(plan.Accounts, t.slots) { // no more than the sessions of other workloads
		t.load.live[plan.ID(i)] = true
	}
	return err
}

// finalBank checks that every recurring alarm still runs, and that every coin comes back once.
func (t *torture) finalBank(ctx context.Context) bank.Counts {
	ctx, cancel := context.WithTimeout(ctx, bankLimit+2*t.bank.Period)
	defer cancel()
	c := t.load.clients[len(t.load.clients)-1]
	before, err := t.bank.Ticks(ctx, c)
	if err == nil {
		err = proc.Poll(ctx, t.bank.Period, func() error { return t.checkTicks(ctx, before) })
	}
	var counts bank.Counts
	if err == nil {
		counts, err = t.bank.Settle(ctx, c)
	}
	if errors.Is(err, errAlarmStalled) {
		t.complain(check.Violation{Check: "stalled alarm", Detail: err.Error()})
	} else if err != nil {
		t.complain(check.Violation{Check: classify("bank", err), Detail: err.Error()})
	}
	return counts
}

var errAlarmStalled = errors.New("its recurring alarm has stalled")

// checkTicks fails unless each account's recurring alarm has run since before.
func (t *torture) checkTicks(ctx context.Context, before []int) error {
	after, err := t.bank.Ticks(ctx, t.load.clients[len(t.load.clients)-1])
	if err != nil {
		return err
	}
	for i := range after {
		after[i] -= before[i]
	}
	if i := slices.Index(after, 0); i >= 0 {
		return fmt.Errorf("%s: %w", t.bank.ID(i), errAlarmStalled)
	}
	return nil
}
