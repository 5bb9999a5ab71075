package archiver

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// probeEvery is the time between two probes of a node, and probeRetry that after a failure.
	probeEvery = 10 * time.Minute
	probeRetry = 15 * time.Second
	// probePoll is how often a node looks whether the policy has changed, or the chain has got its first base.
	probePoll = 2 * time.Second
	// ProbeTimeout bounds a probe that the leader waits for.
	ProbeTimeout = 20 * time.Second
)

// prober finds out whether this node could write the archive, before it becomes the leader.
type prober struct {
	cfg   *Config
	to    *connection
	guard *historyGuard
}

func (p *prober) run(ctx context.Context) {
	var probed view
	var due time.Duration
	var wasCopy bool
	for env.Sleep(ctx, p.cfg.Clock, probePoll) == nil {
		v := p.cfg.view()
		isSame := v.progress.GetEpoch() == probed.progress.GetEpoch() && v.progress.NeedsBase() == probed.progress.NeedsBase()
		if isCopy := p.guard.mayBeCopy(v); isCopy != wasCopy {
			wasCopy, due = isCopy, 0
			if isCopy { // the next upload of another node ends the doubt
				_ = p.cfg.note(ctx, v, &wire.NoteArchive{Kind: &wire.NoteArchive_Wanted{Wanted: true}})
			}
		}
		if v.progress == nil || isSame && p.cfg.Clock.Now() < due {
			continue
		}
		err := p.probeOnce(ctx, v)
		probed, due = v, p.cfg.Clock.Now()+probeEvery
		if err != nil {
			due = p.cfg.Clock.Now() + probeRetry
		}
	}
}

func (p *prober) probeOnce(ctx context.Context, v view) error {
	if v.progress == nil {
		return errors.New("the policy has no target")
	}
	err := errCopy(p.cfg.Name)
	if !p.guard.mayBeCopy(v) {
		err = p.to.call(ctx, v.policy, func(ctx context.Context, t backup.Target) error { return probe(ctx, t, v, p.cfg.Name) })
	}
	p.to.report(ctx, v.policy, err)
	return err
}

func probe(ctx context.Context, t backup.Target, v view, node string) error {
	if err := checkDirectory(ctx, t, v); err != nil { // before the test file, which an unmarked directory must not get either
		return err
	}
	return CheckWritable(ctx, t, v.policy, node)
}

// CheckWritable writes a small file to the target of a policy, and deletes it. The file's name depends on owner.
//
// A policy that retains for ever needs no permission to delete. The file then stays, and later calls of the same owner
// write no other file. The calls of the empty owner always write.
func CheckWritable(ctx context.Context, t backup.Target, p *wire.BackupPolicy, owner string) error {
	sum := sha256.Sum256([]byte(owner))
	prefix := backup.ProbePrefix + hex.EncodeToString(sum[:4]) + "-"
	// The listing comes first, because some stores create a mistyped bucket for an upload.
	left, err := t.List(ctx, prefix)
	if err != nil {
		return fmt.Errorf("cannot list %v: %w", t, err)
	}
	for name := range left {
		switch err := t.Remove(ctx, name); {
		case err == nil:
		case !isDeletionDenied(p, err):
			return errCannotDelete(t, err)
		case owner != "":
			return nil
		}
	}
	name := prefix + rand.Text()
	if err := t.Put(ctx, name, bytes.NewReader([]byte("probe\n"))); err != nil {
		return fmt.Errorf("cannot write to %v: %w", t, err)
	}
	if err := t.Remove(ctx, name); err != nil && !isDeletionDenied(p, err) {
		return errCannotDelete(t, err)
	}
	return nil
}

func errCannotDelete(t backup.Target, err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("cannot delete in %v, which only backup-retain=forever can do without: %w", t, err)
	}
	return fmt.Errorf("cannot delete in %v: %w", t, err)
}

// isDeletionDenied reports whether err denies a deletion that the policy can do without.
func isDeletionDenied(p *wire.BackupPolicy, err error) bool {
	return p.GetRetainUs() == 0 && errors.Is(err, fs.ErrPermission)
}
