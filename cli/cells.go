package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
)

// cellsPoll is the pause between requests for the progress of handoffs.
const cellsPoll = 200 * time.Millisecond

func newCellsCmd(con *console) *cobra.Command {
	cmd := bindAdminCall(con, &cobra.Command{
		Use:   "cells",
		Short: "List the cells, their slots and their handoffs; grow and shrink the cluster",
		Long: "A cell is a Raft group with its own nodes. The cells share the sessions by the slots of their ids.\n" +
			"To add a cell, start three nodes with --cell NAME, and run `baton cells balance`.",
		Example: "  baton cells\n  baton cells balance\n  baton cells remove b",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) (admin.CellsStatus, error) { return a.Cells(ctx) }, printCells)
	cmd.AddCommand(
		newCellsBalanceCmd(con),
		newCellsRemoveCmd(con),
		newCellsPauseCmd(
			con,
			"pause",
			"Begin no further handoff of slots",
			"no further handoff begins; those under way run to their end",
			true,
		),
		newCellsPauseCmd(con, "resume", "Let handoffs of slots begin again", "handoffs may begin again", false),
	)
	return cmd
}

func newCellsPauseCmd(con *console, verb, short, done string, paused bool) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{Use: verb, Short: short, Example: "  baton cells " + verb, Args: cobra.NoArgs},
		func(ctx context.Context, a *admin.Client, _ []string) (string, error) {
			return done, a.PauseHandoffs(ctx, paused)
		}, printDone)
}

func newCellsBalanceCmd(con *console) *cobra.Command {
	var expect int
	cmd := bindCellChange(con, &cobra.Command{
		Use:   "balance",
		Short: "Give the new cells an equal share of the sessions",
		Long: "Blocks until each cell has its share. Sessions move live, as in a drain. The cells do the work by\n" +
			"themselves: Ctrl-C leaves it running, and the same command follows it again.",
		Example: "  baton cells balance",
		Args:    cobra.NoArgs,
	}, func([]string) cellChange {
		return cellChange{
			start:   func(ctx context.Context, a *admin.Client) error { return a.BalanceCells(ctx) },
			isDone:  func(s admin.CellsStatus) bool { return s.Settled },
			message: "each cell has its share",
			single:  "the cluster has only one cell; --expect 2 waits for a second cell to form",
			expect:  expect,
		}
	})
	cmd.Flags().IntVar(&expect, "expect", 0, "first wait until this many cells respond, the first included")
	return cmd
}

func newCellsRemoveCmd(con *console) *cobra.Command {
	var ifExists bool
	cmd := bindCellChange(con, &cobra.Command{
		Use:   "remove CELL…",
		Short: "Move a cell's sessions to the other cells, and remove it",
		Long: "Blocks until the cell's nodes may be stopped. Ctrl-C leaves the work running, and the same command\n" +
			"follows it again. A new cell is removed at once, even if it is down. The first cell cannot be removed.",
		Example: "  baton cells remove b",
		Args:    cobra.MinimumNArgs(1),
	}, func(names []string) cellChange {
		message := fmt.Sprintf("cell %s is removed: its nodes may be stopped", names[0])
		if len(names) > 1 {
			message = fmt.Sprintf("cells %s are removed: their nodes may be stopped", strings.Join(names, ", "))
		}
		return cellChange{
			start: func(ctx context.Context, a *admin.Client) error {
				for _, name := range names {
					if err := a.RemoveCell(ctx, name); err != nil && (!ifExists || baton.CodeOf(err).String() != "unknown_cell") {
						return err
					}
				}
				return nil
			},
			// Without the first cell, the list may be too old to have a cell that was added a moment ago.
			isDone: func(s admin.CellsStatus) bool {
				return s.Cells[0].Reachable && !slices.ContainsFunc(names, func(name string) bool { return s.Cell(name) != nil })
			},
			message: message,
		}
	})
	cmd.Flags().BoolVar(&ifExists, "if-exists", false, "succeed if the cluster has no such cell")
	return cmd
}

// cellChange is a change of the cells that takes time.
type cellChange struct {
	start   func(context.Context, *admin.Client) error
	isDone  func(admin.CellsStatus) bool
	message string // printed once it is done
	single  string // printed after message if the cluster has only one cell
	expect  int    // the number of cells that must respond before start
}

// bindCellChange makes cmd start the change that describe returns for its arguments, and follow it.
func bindCellChange(con *console, cmd *cobra.Command, describe func(args []string) cellChange) *cobra.Command {
	var r clusterFlags
	r.addFlags(cmd)
	detach := cmd.Flags().Bool("detach", false, "start it and return")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		change := describe(args)
		a, err := r.dialAdmin(ctx)
		if err != nil {
			return err
		}
		defer a.Close()
		if err := awaitCells(ctx, con, a, change.expect, r.timeout); err != nil {
			return err
		}
		start, stop := context.WithTimeout(ctx, r.timeout)
		defer stop()
		if err := change.start(start, a); err != nil {
			return err
		}
		if *detach {
			printDone(con, "started; `baton cells` shows the progress")
			return nil
		}
		return change.follow(ctx, con, a, r.timeout)
	})
	return cmd
}

// awaitCells waits until at least n cells respond. timeout bounds each request.
func awaitCells(ctx context.Context, con *console, a *admin.Client, n int, timeout time.Duration) error {
	for last := -1; n > 0; {
		call, cancel := context.WithTimeout(ctx, timeout)
		s, err := a.Cells(call)
		cancel()
		if err != nil && !isTransient(err) {
			return err
		}
		have := len(slices.DeleteFunc(s.Cells, func(c admin.CellStatus) bool { return !c.Reachable }))
		if have >= n {
			break
		}
		if have != last {
			con.logf("waiting: %d of %d cells respond", have, n)
		}
		last = have
		select {
		case <-ctx.Done():
			return localError{errors.New("interrupted before the cells had formed")}
		case <-time.After(cellsPoll):
		}
	}
	return nil
}

// follow prints the progress of the change until it is done, and then the cells. An interruption is an error,
// so that a script does not go on to stop nodes. timeout bounds each request.
func (c cellChange) follow(ctx context.Context, con *console, a *admin.Client, timeout time.Duration) error {
	progress, obstacle := "", ""
	printIfNew := func(last *string, format, text string) {
		if text != *last && text != "" {
			con.logf(format, text)
		}
		*last = text
	}
	for {
		call, cancel := context.WithTimeout(ctx, timeout)
		s, err := a.Cells(call)
		cancel()
		switch {
		case err == nil && c.isDone(s):
			con.print(s, func(w io.Writer) {
				printCellsTable(w, s)
				fmt.Fprintln(w, c.message)
				if len(s.Cells) == 1 && c.single != "" {
					fmt.Fprintln(w, c.single)
				}
			})
			return nil
		case ctx.Err() != nil:
			return localError{errors.New("interrupted before the end; the cells continue, and `baton cells` shows their progress")}
		case err == nil:
			printIfNew(&progress, "%s slots to move", formatInt(s.SlotsToMove()))
			printIfNew(&obstacle, "waiting: %s", s.Obstacles())
		case isTransient(err):
			printIfNew(&obstacle, "waiting: %s", err.Error())
		default:
			return err
		}
		select {
		case <-ctx.Done():
		case <-time.After(cellsPoll):
		}
	}
}

func printCells(con *console, s admin.CellsStatus) {
	con.print(s, func(w io.Writer) { printCellsTable(w, s) })
}

// printCellsTable prints one row for each cell, and then the obstacles and the next step.
func printCellsTable(w io.Writer, s admin.CellsStatus) {
	var rows [][]string
	var fresh []string
	for _, c := range s.Cells {
		leader, sessions, handoff := c.Leader, formatInt(c.Sessions), "-"
		if !c.Reachable {
			leader, sessions = "unreachable", "?"
		}
		if h := c.Handoff; h != nil {
			handoff = fmt.Sprintf("%d slots to %s, %d sessions left", h.Slots, h.To, h.Remaining)
		}
		if c.State == admin.CellNew {
			fresh = append(fresh, c.Name)
		}
		rows = append(
			rows,
			[]string{c.Name, c.State, formatInt(c.Slots), formatInt(c.Share), sessions, leader, strings.Join(c.Nodes, ","), handoff},
		)
	}
	printTable(w, "CELL STATE SLOTS SHARE SESSIONS LEADER NODES HANDOFF", rows)
	if why := s.Obstacles(); why != "" {
		fmt.Fprintln(w, why)
	}
	if len(fresh) > 0 {
		fmt.Fprintf(w, "without slots until `baton cells balance`: %s\n", strings.Join(fresh, ", "))
	}
}

// checkCellsReached returns the error of a command that has printed a result without the named cells, or nil if
// there are none. Its exit code is 3.
func checkCellsReached(missing []string) error {
	if len(missing) == 0 {
		return nil
	}
	return printedError{unreachableCells(missing)}
}
