package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/cli/rehearsal"
	"github.com/baton-cluster/baton/server/resources"
)

// reserveCheckEvery is how often a rehearsal checks that it leaves the reserve of a node's disk free.
const reserveCheckEvery = 100 * time.Millisecond

// rehearsedJSON is the output of "snapshot verify --restore".
type rehearsedJSON struct {
	Cells []rehearsedCell `json:"cells"`
	rehearsal.Counts
	// RestoreUS is the time until the copy's nodes had started. The cells are restored one after the other.
	RestoreUS int64    `json:"restore_us"`
	Warnings  []string `json:"warnings"`
}

type rehearsedCell struct {
	Name      string `json:"name"`
	Sessions  int    `json:"sessions"`
	RedisKeys int    `json:"redis_keys"`
	// These are set for a continuous backup.
	FromCluster  string    `json:"from_cluster,omitempty"`
	ReachedIndex uint64    `json:"reached_index,omitempty"`
	ReachedTime  time.Time `json:"reached_time,omitzero"`
}

// verifyByRestore restores a temporary copy of the cluster from source, and reads all its sessions.
func (c *snapshotVerify) verifyByRestore(ctx context.Context, source string) error {
	// By default these signals would end the process, and leave the copy behind.
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	out, err := rehearse(ctx, c.con, c.source, source)
	if err != nil {
		return explainInterrupt(ctx, err)
	}
	c.con.print(out, out.printText)
	return nil
}

func rehearse(ctx context.Context, con *console, flags sourceFlags, source string) (out rehearsedJSON, err error) {
	began := time.Now()
	c, err := rehearsal.New()
	if err != nil {
		return out, localError{fmt.Errorf("%w; set TMPDIR to a directory with room for the cluster's state", err)}
	}
	con.logf("restoring a copy into %s", c.Dir)
	ctx, stop := keepReserve(ctx, c.Dir, findLocalData(con))
	defer func() {
		if cause := context.Cause(ctx); err != nil && errors.As(cause, new(localError)) {
			err = cause
		}
		stop()
		if closeErr := c.Close(); closeErr != nil {
			con.logf("warning: %v", closeErr)
			err = cmp.Or[error](err, localError{closeErr})
		}
	}()
	if err := out.restoreCells(ctx, con, c, flags, source); err != nil {
		return out, toOfflineError(err)
	}
	if err := c.Start(ctx); err != nil {
		return out, violation{"the restored copy does not start: " + err.Error()}
	}
	out.RestoreUS = time.Since(began).Microseconds()
	logProgress := con.progressLog()
	out.Counts, err = c.ReadAll(ctx, func(sessions int) { logProgress("read %d sessions", sessions) })
	if err != nil {
		return out, violation{"the restored copy cannot be read: " + err.Error()}
	}
	return out, nil
}

// keepReserve returns a context that ends, with a localError as its cause, before the files in dir take the disk of the data
// directory of a node below its reserve. data may be empty.
func keepReserve(parent context.Context, dir, data string) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(parent)
	go func() {
		for tick := time.Tick(reserveCheckEvery); ctx.Err() == nil; <-tick {
			if _, err := (localWriter{resources.KeepReserve(io.Discard, dir, data)}).Write([]byte{0}); err != nil {
				cancel(localError{fmt.Errorf("%w; TMPDIR names the directory for the copy", err)})
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// restoreCells restores the first cell, and then each other cell at the same moment, as an operator would.
func (out *rehearsedJSON) restoreCells(ctx context.Context, con *console, c *rehearsal.Copy, flags sourceFlags, source string) error {
	out.Warnings = []string{}
	var clusterID string
	cells := []string{firstCell}
	for i := 0; i < len(cells); i++ {
		cell := cells[i]
		cluster, err := c.AddCell(cell, clusterID)
		if err != nil {
			return localError{err}
		}
		r, err := (&snapshotRestore{cluster: cluster, source: flags}).restore(ctx, con, source)
		if err != nil {
			return err
		}
		out.Cells = append(out.Cells, rehearsedCell{cell, r.Sessions, r.Keys, r.FromCluster, r.ReachedIndex, r.ReachedTime})
		if i > 0 {
			continue
		}
		cells = append(cells, slices.DeleteFunc(r.Cells, func(name string) bool { return name == firstCell })...)
		if len(cells) > 1 && isStream(source) {
			return usageError{errors.New("a backup of several cells is read once for each: name a file"), "baton snapshot verify"}
		}
		clusterID = r.ClusterID
		flags.fromCluster, flags.at = r.FromCluster, momentFlag{Time: r.At}
		if r.IsEarlier {
			out.Warnings = append(out.Warnings, earlierMomentNote(r.At))
		}
		out.Warnings = append(out.Warnings, r.OtherHistories...)
		for _, end := range r.EarlyEnds {
			out.Warnings = append(out.Warnings, earlyEndNote(end.Cell, end.Time))
		}
	}
	return nil
}

func (out rehearsedJSON) printText(w io.Writer) {
	for _, c := range out.Cells {
		fmt.Fprintf(w, "cell %s: restored %d sessions and %d Redis keys", c.Name, c.Sessions, c.RedisKeys)
		if c.ReachedIndex != 0 {
			fmt.Fprintf(w, ", as of %s, index %d of cluster %s", archive.FormatTime(c.ReachedTime), c.ReachedIndex, c.FromCluster)
		}
		fmt.Fprintln(w)
	}
	fmt.Fprintf(w, "the copy had started after %s\n", formatMicros(out.RestoreUS))
	fmt.Fprintf(w, "read %d sessions with %d items, %s in all\n", out.Sessions, out.Items, formatSize(out.Bytes))
	unread := -out.Sessions
	for _, c := range out.Cells {
		unread += c.Sessions
	}
	if unread > 0 {
		fmt.Fprintf(w, "%d sessions have ended before they were read, as at the end of their TTL\n", unread)
	}
	for _, warning := range out.Warnings {
		fmt.Fprintf(w, "warning: %s\n", warning)
	}
	fmt.Fprintln(w, "the backup can be restored; the copy is deleted")
}
