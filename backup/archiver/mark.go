package archiver

import (
	"context"
	"fmt"
	"strings"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
)

// A directory that has lost its mark is probably the empty mount point of a share, and gets no upload. A bucket cannot be
// unmounted, so it simply gets the mark again.

func isDirectory(t backup.Target) bool {
	_, ok := t.(backup.Folder)
	return ok
}

// checkDirectory fails if the target is a directory that should have the cluster's mark, and lacks it.
func checkDirectory(ctx context.Context, t backup.Target, v view) error {
	if v.manifest == nil || !isDirectory(t) {
		return nil
	}
	return v.lineage().CheckMark(ctx, t)
}

// keepMark gives the target the cluster's mark if it lacks that, and may get it. It fails with WRONG_CLUSTER if the target
// belongs to another cluster.
func keepMark(ctx context.Context, t backup.Target, v view) error {
	if v.manifest != nil && isDirectory(t) {
		return checkDirectory(ctx, t, v)
	}
	usage, err := v.lineage().FindUsage(ctx, t)
	if err != nil || usage == archive.Marked {
		return err
	}
	// Only the first cell begins to use a directory, and only if neither it nor its original has used that one before.
	if usage == archive.Unused && isDirectory(t) && (!v.isFirstCell || v.progress.GetInheritsTarget()) {
		return v.lineage().ErrNoMark(t)
	}
	text := fmt.Sprintf("This is the backup of Baton's cluster %s, and of the clusters that are restored from it.\n", v.chain.Cluster)
	if err := t.Put(ctx, v.lineage().MarkName(), strings.NewReader(text)); err != nil {
		return fmt.Errorf("cannot write to %v: %w", t, err)
	}
	return nil
}
