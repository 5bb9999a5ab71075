package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/internal/wire"
)

// DataDir is this node's data directory.
type DataDir interface {
	// IsCopy reports whether the directory was copied or moved, and ConfirmOriginal has not been called since.
	IsCopy() bool
	ConfirmOriginal() error
}

func errCopy(node string) error {
	return fmt.Errorf("the data directory of %s was copied or moved, so that node uploads nothing. "+
		"If its original is gone for good, run `baton snapshot resume`. "+
		"If this is a copy, first give it its own target, or none, with `baton settings set backup-to=…`", node)
}

func errForeign(f *wire.ArchivedFile) error {
	return fmt.Errorf("the target has another history of this cell, up to index %d, so the cell uploads and deletes nothing. "+
		"A clone has uploaded that history, or this cluster is a clone, or its machines were rolled back. "+
		"Keep that target, and give this cluster a new one with `baton settings set backup-to=…`", f.GetLast())
}

// historyGuard keeps a node from writing to the chain of another history: that of its original, or of a clone (A10).
type historyGuard struct {
	cfg *Config
	// copied is at least the index of each entry that the data directory had when it was copied.
	copied uint64

	mu     sync.Mutex
	isCopy bool
}

func newHistoryGuard(cfg *Config) *historyGuard {
	return &historyGuard{cfg: cfg, copied: cfg.view().index, isCopy: cfg.DataDir.IsCopy()}
}

// halted returns why this node must leave the target alone until an operator decides, or nil.
func (g *historyGuard) halted(v view) error {
	if f := v.progress.GetForeign(); f != nil {
		return errForeign(f)
	}
	if g.mayBeCopy(v) {
		return errCopy(g.cfg.Name)
	}
	return nil
}

// mayBeCopy reports whether this node may be a copy whose original exists. Only two things end that doubt: an operator's
// word, and another node's upload of entries that this node has applied after its start. A new target does not, because the
// one after it may be the original's again.
func (g *historyGuard) mayBeCopy(v view) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	isContinued := v.progress.GetIndex() > max(g.copied, v.progress.GetStart()) // a gap is no upload
	if g.isCopy && (isContinued || v.progress.GetResumed() > g.copied) {
		g.isCopy = false
		if err := g.cfg.DataDir.ConfirmOriginal(); err != nil {
			g.cfg.Logger.Warn("after its next start, the node will again take itself for a copy", "err", err)
		}
	}
	return g.isCopy && v.progress != nil
}

// list returns the files of the chain of v whose names begin with prefix, after check has accepted them.
func (g *historyGuard) list(ctx context.Context, to *connection, v view, prefix string) (*archive.Chain, error) {
	var chains []*archive.Chain // not read after an error, because the request may still be running
	if err := to.call(ctx, v.policy, func(ctx context.Context, t backup.Target) (err error) {
		if err := checkDirectory(ctx, t, v); err != nil {
			return err
		}
		chains, err = archive.ListFiles(ctx, t, prefix)
		return err
	}); err != nil {
		return nil, err
	}
	chain := append(chains, &archive.Chain{ID: v.chain})[0]
	return chain, g.check(ctx, to, v, chain)
}

// check fails if files that were just listed under v have another history. It commits that finding, because the proof
// goes when the log is trimmed. It also leaves a notice at the target, where nothing else shows that this history exists.
func (g *historyGuard) check(ctx context.Context, to *connection, v view, chain *archive.Chain) error {
	if _, found := g.findForeign(chain); found {
		if err := g.cfg.Log.Barrier(ctx); err != nil { // a later leader may have uploaded the file
			return err
		}
		if f, found := g.findForeign(chain); found {
			foreign := &wire.ArchivedFile{First: f.First, Last: f.Last}
			noticeErr := to.call(ctx, v.policy, func(ctx context.Context, t backup.Target) error {
				return archive.PutForkNotice(ctx, t, v.chain, min(v.progress.GetIndex(), cmp.Or(f.First, f.Last)-1))
			})
			noteErr := g.cfg.note(ctx, v, &wire.NoteArchive{Kind: &wire.NoteArchive_Foreign{Foreign: foreign}})
			return errors.Join(errForeign(foreign), noteErr, noticeErr)
		}
	}
	return g.halted(g.cfg.view())
}

func (g *historyGuard) findForeign(chain *archive.Chain) (archive.File, bool) {
	v := g.cfg.view()
	if v.progress == nil {
		return archive.File{}, false
	}
	return chain.FindForeign(archive.OwnLog{Applied: v.index, Shipped: v.progress.GetIndex(), Stamp: g.cfg.stamp})
}

// stamp implements archive.OwnLog.Stamp.
func (c *Config) stamp(index uint64) (stamp uint32, ok bool) {
	var l raft.Log
	if err := c.Log.ReadApplied(index, &l); err != nil {
		return 0, false
	}
	if l.Type != raft.LogCommand {
		return 0, true
	}
	return archive.StampOf(l.Data), true
}
