package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/demo"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/migrate"
)

// startNodes starts the cluster. A voter may own sessions too, so the voters are drained, which leaves the session to the workers.
func (e *example) startNodes(ctx context.Context) error {
	e.cluster.KeepPlacement()
	if err := e.cluster.Run(ctx); err != nil {
		return err
	}
	for _, voter := range e.cluster.Nodes[:localcluster.Size] {
		if err := e.drainAndWait(ctx, voter); err != nil {
			return err
		}
	}
	status, err := e.cluster.Status(ctx)
	if err != nil {
		return err
	}
	e.out.PrintLine(
		"start",
		"the voters n1, n2 and n3 keep the log, and take no sessions; %s leads, and is the director that places sessions",
		status.Leader,
	)
	e.out.PrintLine("start", "the workers w1, w2 and w3 run the handlers, and do not vote")
	return nil
}

// chooseSessionID returns an id whose session passes from w1 to w2, and from w2 to w3. The director chooses the next owner
// by a hash of the id, so with another id the session might return to w1. That would be as correct, but harder to follow.
func (e *example) chooseSessionID(ctx context.Context) (string, error) {
	status, err := e.cluster.Status(ctx)
	if err != nil {
		return "", err
	}
	var workers []migrate.Candidate
	ids := map[string]string{}
	for _, n := range status.Nodes {
		ids[n.Name] = n.ID
		workers = append(workers, migrate.Candidate{ID: n.ID, Eligible: e.cluster.Node(n.Name).NonVoter})
	}
	passes := func(session, from, to string) bool {
		i, ok := migrate.Successor(session, ids[from], workers)
		return ok && workers[i].ID == ids[to]
	}
	for n := 1; ctx.Err() == nil; n++ {
		if id := fmt.Sprintf("chat-%d", n); passes(id, "w1", "w2") && passes(id, "w2", "w3") {
			return id, nil
		}
	}
	return "", ctx.Err()
}

// fault is something that happens to a worker, and what brings the worker back.
type fault struct {
	inject, repair func(context.Context, *localcluster.Node) error
}

// stateMeanings explains the states of a move; see migrate/state.go.
var stateMeanings = map[string]string{
	"Initiating":          "the director checks the request",
	"WaitingConfirmation": "both workers agree",
	"Preparing":           "the client gets a migration token, and shows it to the new worker",
	"CapturingState":      "the old worker pauses the session",
	"TransferringState":   "it hands over what it has only in memory",
	"Pivoting":            "the new worker commits the change of owner with Raft",
	"Verifying":           "the new worker serves, and the director finds that in the log",
	"Completing":          "the director commits the end of the move",
}

// drain moves the session off a worker, as before a deploy, and prints the states of that move.
func (e *example) drain(ctx context.Context, worker *localcluster.Node) error {
	if err := e.drainAndWait(ctx, worker); err != nil {
		return err
	}
	move, err := e.fetchMove(ctx)
	if err != nil {
		return err
	}
	e.out.PrintLine("drain", "%s is drained: the director has moved the session to %s, through these states", move.From, move.To)
	for _, step := range move.Steps {
		if meaning, ok := stateMeanings[step.State]; ok {
			e.out.PrintLine("", "  %-20s %s", step.State, meaning)
		}
	}
	e.out.PrintLine("", "  %-20s the session was paused for %s", move.State, demo.FormatMicros(int64(move.PauseUS)))
	e.out.PrintLine("drain", "a task stays where it began, so %s finishes this answer, through %s", move.From, move.To)
	return nil
}

func (e *example) drainAndWait(ctx context.Context, n *localcluster.Node) error {
	return e.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		_, err := a.Drain(ctx, n.Name, admin.DrainOptions{}, func(admin.DrainReport) {})
		return err
	})
}

// fetchMove waits until the latest move has completed, and returns it. It asks the leader, because only the director
// knows the states of a move.
func (e *example) fetchMove(ctx context.Context) (admin.MigrationInfo, error) {
	status, err := e.cluster.Status(ctx)
	if err != nil {
		return admin.MigrationInfo{}, err
	}
	leader, err := admin.Dial(ctx, admin.Config{Addrs: []string{status.LeaderAddr}, PKI: e.cluster.PKI})
	if err != nil {
		return admin.MigrationInfo{}, err
	}
	defer leader.Close()
	for {
		moves, err := leader.Migrations(ctx, 1)
		switch {
		case err != nil:
			return admin.MigrationInfo{}, err
		case len(moves) == 0:
			return admin.MigrationInfo{}, errors.New("the drain has moved no session")
		case moves[0].State == migrate.Completed.String():
			return moves[0], nil
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (e *example) undrain(ctx context.Context, worker *localcluster.Node) error {
	return e.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error { return a.Undrain(ctx, worker.Name) })
}

// cutOff partitions the network: the proxies between the nodes let nothing pass from or to the worker.
func (e *example) cutOff(_ context.Context, worker *localcluster.Node) error {
	e.cluster.CutOff(worker)
	e.out.PrintLine("cut off", "%s runs on, and the client can reach it, but no packet passes between it and the other nodes", worker.Name)
	return nil
}

func (e *example) heal(_ context.Context, worker *localcluster.Node) error {
	e.cluster.Heal(worker)
	return nil
}

func (e *example) kill(_ context.Context, worker *localcluster.Node) error {
	e.cluster.SetUnreachable(worker.Name, true)
	worker.Process.Kill()
	e.out.PrintLine("kill -9", "the process of %s is gone", worker.Name)
	return nil
}

func (e *example) restart(_ context.Context, worker *localcluster.Node) error {
	e.cluster.SetUnreachable(worker.Name, false)
	return e.cluster.StartNode(worker)
}
