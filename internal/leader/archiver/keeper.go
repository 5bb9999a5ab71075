package archiver

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/baton-cluster/baton/internal/archive"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/backup"
)

const (
	// A base is due once the segments since the last one are as large as it, and have at least baseLogBytesMin. Such bases are
	// baseApartMin apart.
	baseLogBytesMin = 4 << 20
	baseApartMin    = 5 * time.Minute
	// baseAgeMax and inspectEveryMax bound the results of baseAge and inspectEvery.
	baseAgeMax      = 7 * 24 * time.Hour
	inspectEveryMax = time.Hour
	// lossRecheck is the time after which missing files are looked for again. A shared directory may list a new file late.
	lossRecheck = 15 * time.Second
	// keepRetryFirst is the pause after one failure. It doubles up to keepRetryMax.
	keepRetryFirst = 2 * time.Second
	keepRetryMax   = time.Minute
)

// Deleted data leaves the archive when the next base is older than the retention, and an inspection has noticed. baseAge and
// inspectEvery add up to half of the retention (P10).

// baseAge returns the age of the newest base at which another is due.
func baseAge(p *wire.BackupPolicy) time.Duration { return partOfRetention(p, 4, baseAgeMax) }

// inspectEvery returns the time between two listings of the chain.
func inspectEvery(p *wire.BackupPolicy) time.Duration { return partOfRetention(p, 1, inspectEveryMax) }

func partOfRetention(p *wire.BackupPolicy, tenths, limit time.Duration) time.Duration {
	if p.GetRetainUs() == 0 {
		return limit
	}
	return min(time.Duration(p.GetRetainUs())*time.Microsecond/10*tenths, limit)
}

func isBaseDue(v view) bool {
	age := time.Duration(v.nowUS-v.progress.GetBaseUnixUs()) * time.Microsecond
	isCheaper := v.progress.GetLogBytes() >= max(v.progress.GetBaseBytes(), baseLogBytesMin)
	return v.progress.NeedsBase() || age >= baseAge(v.policy) || isCheaper && age >= baseApartMin
}

// keeper keeps a chain short and whole during one term: it writes the bases, notices lost files, and deletes expired ones.
type keeper struct {
	cfg *Config
	to  *connection

	inspected *wire.BackupPolicy // under which the chain was last inspected
	inspectAt time.Duration      // by the node's clock
	// missesFiles is set if the last inspection has missed a file.
	missesFiles bool
	// hurries is set after a base was given up for being slow.
	hurries bool
}

func (k *keeper) run(term context.Context) {
	retry := keepRetryFirst
	for pause := time.Duration(0); env.Sleep(term, k.cfg.Clock, pause) == nil; {
		v := k.cfg.view()
		err := k.keep(term, v)
		k.to.report(term, v.policy, err)
		if err == nil {
			pause, retry = pollEvery, keepRetryFirst
		} else {
			pause, retry = retry, min(2*retry, keepRetryMax)
		}
	}
}

// keep inspects the chain even if a base has failed: a full target gets space that way.
func (k *keeper) keep(ctx context.Context, v view) (err error) {
	if v.progress != nil && isBaseDue(v) {
		err = (&baseUpload{cfg: k.cfg, to: k.to, isPaced: !k.hurries}).run(ctx)
		k.hurries = err != nil && (k.hurries || wire.CodeOf(err) == wire.Code_DEADLINE_EXCEEDED)
		v = k.cfg.view()
	}
	if v.progress != nil && (k.cfg.Clock.Now() >= k.inspectAt || v.policy.GetVersion() != k.inspected.GetVersion()) {
		err = cmp.Or(err, k.inspect(ctx, v))
	}
	return err
}

// inspect lists the chain. v is older than the listing, so each file that it records must be there.
func (k *keeper) inspect(ctx context.Context, v view) error {
	var chains []*archive.Chain // not read after an error, because the request may still be running
	if err := k.to.call(ctx, v.policy, func(ctx context.Context, t backup.Target) (err error) {
		chains, err = archive.List(ctx, t, v.chain.Prefix())
		return err
	}); err != nil {
		return err
	}
	chain := append(chains, &archive.Chain{})[0]
	missedBefore := k.missesFiles
	k.missesFiles = !v.progress.NeedsBase() && !chain.Reaches(v.progress.GetBaseIndex(), v.progress.GetIndex())
	if k.missesFiles {
		k.inspected, k.inspectAt = v.policy, k.cfg.Clock.Now()+lossRecheck
		if !missedBefore {
			return nil
		}
		return k.cfg.noteGap(ctx, v, "files are missing at the target: they were deleted, or the nodes do not share the directory")
	}
	if err := errors.Join(k.removeExpired(ctx, v, chain), k.removePartial(ctx, v)); err != nil {
		return err
	}
	k.inspected, k.inspectAt = v.policy, k.cfg.Clock.Now()+inspectEvery(v.policy)
	return nil
}

// removeExpired stops at the first failure, because the order keeps the chain whole.
func (k *keeper) removeExpired(ctx context.Context, v view, chain *archive.Chain) error {
	if v.policy.GetRetainUs() == 0 {
		return nil
	}
	for _, f := range chain.Expired(archive.TimeOf(v.nowUS - int64(v.policy.GetRetainUs()))) {
		remove := func(ctx context.Context, t backup.Target) error { return t.Remove(ctx, f.Name()) }
		if err := k.to.call(ctx, v.policy, remove); err != nil {
			return err
		}
	}
	return nil
}

// removePartial deletes the unfinished uploads that the chain has passed. So a deposed leader spares those of its successor.
func (k *keeper) removePartial(ctx context.Context, v view) error {
	err := k.to.call(ctx, v.policy, func(ctx context.Context, t backup.Target) error {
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
