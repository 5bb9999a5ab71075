package archiver

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// lossRecheck is the time after which missing files are looked for again. A shared directory may list a new file late.
	lossRecheck = 15 * time.Second
	// copyWait is the time that the shipper gets to copy a changed manifest.
	copyWait = 2 * pollEvery
)

// inspector compares a chain's files with its manifest during one term, and deletes the expired ones.
type inspector struct {
	cfg    *Config
	to     *connection
	guard  *historyGuard
	former *formerChains

	// missesFiles is set if the last inspection has missed a file, which was news.
	missesFiles bool
	// missedCopy is the version of the last manifest whose copy an inspection has missed.
	missedCopy uint64
}

// inspect lists the chain, and returns the time until the next inspection. v is older than the listing, so each file that
// it records must be there.
func (in *inspector) inspect(ctx context.Context, v view) (pause time.Duration, err error) {
	var chains []*archive.Chain // not read after an error, because the request may still be running
	var markErr error
	if err := in.to.call(ctx, v.policy, func(ctx context.Context, t backup.Target) (err error) {
		markErr = keepMark(ctx, t, v) // the files of a directory without its mark are lost too
		chains, err = archive.ListFiles(ctx, t, archive.NamePrefix)
		return err
	}); err != nil {
		return 0, err
	}
	in.former.note(v, chains)
	chain := append(slices.DeleteFunc(chains, func(c *archive.Chain) bool { return c.ID != v.chain }), &archive.Chain{ID: v.chain})[0]
	if err := in.guard.check(ctx, in.to, v, chain); err != nil {
		return 0, err
	}
	pause, err = in.compare(ctx, v, chain)
	if in.missesFiles { // an error would bring the next listing forward
		return pause, err
	}
	return min(pause, inspectEvery(v.policy, len(chain.Segments))), errors.Join(markErr, err)
}

// compare commits what has changed since the last inspection. It deletes files only once the target has a copy of the
// manifest that calls them expired, so that no reader takes them for lost.
func (in *inspector) compare(ctx context.Context, v view, chain *archive.Chain) (pause time.Duration, err error) {
	var expiredUS uint64
	if retainUS := v.policy.GetRetainUs(); retainUS != 0 && v.entryTimeUS > retainUS {
		expiredUS = v.entryTimeUS - retainUS
	}
	chain.SetManifest(v.manifest)
	found := chain.Inspect(expiredUS)
	hasNewLoss := slices.ContainsFunc(found.Losses, v.manifest.IsNewLoss)
	lacksBase := found.NeedsBase && !v.progress.NeedsBase() || found.UnprotectedUnixUs != 0 && v.progress.GetUnprotectedUnixUs() == 0
	in.missesFiles = (hasNewLoss || lacksBase) && !in.missesFiles
	if in.missesFiles { // a second listing must confirm the loss
		return lossRecheck, nil
	}
	if hasNewLoss || lacksBase {
		in.cfg.Logger.Error("files of the backup are missing or cut short at the target", "needs_base", found.NeedsBase)
	}

	hasCopy := chain.NewestCopy().Index >= v.manifest.GetVersion()
	isEqual := func(a, b *wire.ArchiveSpan) bool { return proto.Equal(a, b) }
	hasChanged := lacksBase || found.Pruned != v.manifest.GetPruned() || !slices.EqualFunc(found.Losses, v.manifest.GetLosses(), isEqual)
	switch {
	case hasChanged, !hasCopy && in.missedCopy == v.manifest.GetVersion(): // the new version makes the shipper write a copy
		return copyWait, in.cfg.note(ctx, v, &wire.NoteArchive{Kind: &wire.NoteArchive_Inspection{Inspection: found}})
	case !hasCopy:
		in.missedCopy = v.manifest.GetVersion()
		return lossRecheck, nil
	}
	var expired []string
	for _, f := range chain.Before(found.Pruned) {
		expired = append(expired, f.Name())
	}
	for _, older := range chain.Copies[:len(chain.Copies)-1] {
		expired = append(expired, older.Name())
	}
	return inspectEveryMax, errors.Join(in.remove(ctx, v, expired), in.removePartial(ctx, v))
}

// remove stops at the first failure, because the order keeps the chain whole. With a retention for ever it deletes nothing.
func (in *inspector) remove(ctx context.Context, v view, names []string) error {
	if v.policy.GetRetainUs() == 0 {
		return nil
	}
	for _, name := range names {
		if err := in.to.call(ctx, v.policy, func(ctx context.Context, t backup.Target) error { return t.Remove(ctx, name) }); err != nil {
			return err
		}
	}
	return nil
}

// removePartial deletes the unfinished uploads that the chain has passed. So a deposed leader spares those of its successor.
func (in *inspector) removePartial(ctx context.Context, v view) error {
	err := in.to.call(ctx, v.policy, func(ctx context.Context, t backup.Target) error {
		return t.RemovePartial(ctx, func(name string) bool {
			f, ok := archive.ParseName(name)
			return ok && f.Chain == v.chain && f.Last <= v.progress.GetIndex()
		})
	})
	if isDeletionDenied(v.policy, err) {
		return nil
	}
	return err
}
