package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/checker"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
)

// tourMax is the timeout of a tour.
const tourMax = time.Minute

// tour walks through one part of the migration machinery on three real nodes.
// The first step that fails ends it.
type tour struct {
	f     *localcluster.Cluster
	admin *admin.Client
	c     *baton.Client
	s     *baton.Session
	steps []Step
}

// walks are the tours that run on a cluster.
var walks = map[string]func(*tour, context.Context){"lifecycle": (*tour).showLifecycle, "session": (*tour).showMovingSession, "service": (*tour).showMoveRequests}

func tourCluster(ctx context.Context, walk func(*tour, context.Context)) []Step {
	ctx, cancel := context.WithTimeout(ctx, tourMax)
	defer cancel()
	f, err := localcluster.New("", "", 0)
	if err != nil {
		return []Step{{Name: "certificates and ports are prepared", Detail: err.Error()}}
	}
	defer f.Close()
	t := &tour{f: f}
	defer t.close()
	t.step("three nodes form a cluster", func() (string, error) { return "", f.Run(ctx) })
	t.step("a client and an operator reach it", func() (_ string, err error) {
		if t.admin, err = admin.Dial(ctx, admin.Config{Addrs: f.MgmtAddrs(), PKI: f.PKI}); err != nil {
			return "", err
		}
		t.c, err = baton.Dial(ctx, baton.ClientConfig{Addrs: f.UserAddrs(0), PKI: f.PKI})
		return "", err
	})
	walk(t, ctx)
	return t.steps
}

func (t *tour) close() {
	if t.c != nil {
		_ = t.c.Close()
	}
	if t.admin != nil {
		_ = t.admin.Close()
	}
}

// step runs a step, unless an earlier step has failed.
func (t *tour) step(name string, do func() (string, error)) {
	if n := len(t.steps); n == 0 || t.steps[n-1].OK {
		t.steps = append(t.steps, runStep(name, do))
	}
}

// expectRefusal runs a step that must fail with the given code.
func (t *tour) expectRefusal(name, code string, do func() error) {
	t.step(name, func() (string, error) {
		err := do()
		if got := baton.CodeOf(err).String(); got != code {
			return "", fmt.Errorf("want the refusal %s, got %s: %w", code, got, err)
		}
		return "refused: " + code, nil
	})
}

func (t *tour) openSession(ctx context.Context, id string) {
	t.step("open a session", func() (_ string, err error) {
		if t.s, err = t.c.Open(ctx, baton.OpenOptions{ID: id, TTL: time.Minute}); err != nil {
			return "", err
		}
		return fmt.Sprintf("%s owns it under epoch %d", t.s.Owner().Name, t.s.Epoch()), nil
	})
}

// expectIncrement runs a step that increments the counter and expects the result want.
func (t *tour) expectIncrement(ctx context.Context, name string, want int64) {
	t.step(name, func() (string, error) {
		n, r, err := t.s.Incr(ctx, checker.KeyCounter, 1)
		if err == nil && n != want {
			err = fmt.Errorf("the counter is at %d, want %d", n, want)
		}
		return fmt.Sprintf("%d, by %s under epoch %d", n, r.Node, r.Epoch), err
	})
}

// nonOwnerNode returns a node that does not own the session.
func (t *tour) nonOwnerNode() string {
	for _, n := range t.f.Nodes {
		if n.Name != t.s.Owner().Name {
			return n.Name
		}
	}
	return ""
}

// moveSession moves the session, which must go through all states in order.
func (t *tour) moveSession(ctx context.Context, id, to string) (admin.MigrationInfo, error) {
	m, err := t.admin.Migrate(ctx, admin.MigrateRequest{Session: id, To: to, Reason: "load_balancing"})
	if err != nil {
		return m, err
	}
	last := -1
	for _, s := range m.Steps {
		at := slices.Index(allStates, s.State)
		if at <= last {
			return m, fmt.Errorf("it came to %s after %s", s.State, allStates[last])
		}
		last = at
	}
	if last != len(allStates)-1 {
		return m, fmt.Errorf("it ended in %s", m.State)
	}
	return m, nil
}

// allStates lists the states of a completed migration, in order. The states
// that the source reports are missing if its report arrives too late.
var allStates = []string{
	"Idle", "Initiating", "WaitingConfirmation", "Preparing", "CapturingState", "TransferringState",
	"Pivoting", "Verifying", "Completing", "Completed",
}

func (t *tour) showLifecycle(ctx context.Context) {
	const id = "tour-lifecycle"
	t.openSession(ctx, id)
	t.expectIncrement(ctx, "a call at the first owner", 1)
	var m admin.MigrationInfo
	t.step("move it: every state in order", func() (_ string, err error) {
		before := t.s.Epoch()
		m, err = t.moveSession(ctx, id, t.nonOwnerNode())
		if err == nil && m.Epoch <= before {
			err = fmt.Errorf("epoch %d after %d", m.Epoch, before)
		}
		return fmt.Sprintf("from %s to %s, epoch %d, paused %s", m.From, m.To, m.Epoch, micros(m.PauseUS)), err
	})
	if len(t.steps) > 0 && t.steps[len(t.steps)-1].OK {
		for _, s := range m.Steps { // printed, not run: they were part of the previous step
			t.steps = append(t.steps, Step{Name: "state " + s.State, OK: true, TookUS: s.TookUS})
		}
	}
	t.expectIncrement(ctx, "the next call at the next owner", 2)
	t.expectRefusal("a pivoted move cannot be aborted", "migration_pivoted", func() error {
		_, err := t.admin.AbortMigration(ctx, m.Migration)
		return err
	})
	t.step("move it back", func() (string, error) {
		back, err := t.moveSession(ctx, id, m.From)
		if err == nil && back.Epoch <= m.Epoch {
			err = fmt.Errorf("epoch %d after %d: an old owner would be taken for the new one", back.Epoch, m.Epoch)
		}
		return fmt.Sprintf("epoch %d", back.Epoch), err
	})
	t.expectIncrement(ctx, "a call back home", 3)
	t.checkHistory(ctx, id, 3)
	t.verifyCluster(ctx)
}

// checkHistory runs a step that checks the session's history of owners.
func (t *tour) checkHistory(ctx context.Context, id string, want int) {
	t.step("explain who owned it, and why", func() (string, error) {
		e, err := t.admin.Explain(ctx, id)
		if err == nil && len(e.Changes) != want {
			err = fmt.Errorf("%d changes of owner on record, want %d", len(e.Changes), want)
		}
		return fmt.Sprintf("%d changes of owner", len(e.Changes)), err
	})
}

func (t *tour) verifyCluster(ctx context.Context) {
	t.step("verify: no two owners, the same state everywhere", func() (string, error) {
		v, err := t.admin.Verify(ctx)
		if err == nil && !v.OK {
			err = fmt.Errorf("%v", v.Violations)
		}
		return fmt.Sprintf("%d serving intervals compared", v.Checked), err
	})
}
