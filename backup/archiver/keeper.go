package archiver

import (
	"cmp"
	"context"
	"time"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// A base is due once the segments since the last one are as large as it, and have at least baseLogBytesMin. Such bases are
	// baseApartMin apart.
	baseLogBytesMin = 4 << 20
	baseApartMin    = 5 * time.Minute
	// baseAgeMax bounds the result of baseAge.
	baseAgeMax = 7 * 24 * time.Hour
	// A chain is inspected after inspectEveryMin for each filesPerListing of its files, which is what one request to a bucket
	// lists, but at least after inspectEveryMax.
	inspectEveryMin = time.Minute
	inspectEveryMax = time.Hour
	filesPerListing = 1000
	// keepRetryFirst is the pause after one failure. It doubles up to keepRetryMax.
	keepRetryFirst = 2 * time.Second
	keepRetryMax   = time.Minute
)

// Deleted data leaves the archive when the next base is older than the retention, and an inspection has noticed. baseAge and
// inspectEvery add up to half of the retention (P10).

// baseAge returns the age of the newest base at which another is due.
func baseAge(p *wire.BackupPolicy) time.Duration { return partOfRetention(p, 4, baseAgeMax) }

// inspectEvery returns the time between two listings of a chain with this number of files.
func inspectEvery(p *wire.BackupPolicy, files int) time.Duration {
	return partOfRetention(p, 1, min(time.Duration(max(files/filesPerListing, 1))*inspectEveryMin, inspectEveryMax))
}

func partOfRetention(p *wire.BackupPolicy, tenths, limit time.Duration) time.Duration {
	if p.GetRetainUs() == 0 {
		return limit
	}
	return min(time.Duration(p.GetRetainUs())*time.Microsecond/10*tenths, limit)
}

func isBaseDue(v view) bool {
	age := time.Duration(v.nowUS-v.progress.GetBaseUnixUs()) * time.Microsecond
	if bases := v.manifest.GetBases(); len(bases) > 0 {
		age = time.Duration(int64(v.entryTimeUS)-int64(bases[len(bases)-1].GetEntryTimeUs())) * time.Microsecond
	}
	isCheaper := v.progress.GetLogBytes() >= max(v.progress.GetBaseBytes(), baseLogBytesMin)
	return v.progress.NeedsBase() || age >= baseAge(v.policy) || isCheaper && age >= baseApartMin
}

// keeper keeps a chain short and whole during one term: it marks the target, writes the bases, and has the chain inspected.
type keeper struct {
	cfg   *Config
	to    *connection
	guard *historyGuard

	inspector inspector
	inspected *wire.BackupPolicy // under which the chain was last inspected
	inspectAt time.Duration      // by the node's clock
	// hurries is set after a base was given up for being slow.
	hurries bool
}

func newKeeper(cfg *Config, to *connection, guard *historyGuard, former *formerChains) *keeper {
	return &keeper{cfg: cfg, to: to, guard: guard, inspector: inspector{cfg: cfg, to: to, guard: guard, former: former}}
}

func (k *keeper) run(term context.Context) {
	retry := env.Backoff{Min: keepRetryFirst, Max: keepRetryMax}
	for pause := time.Duration(0); env.Sleep(term, k.cfg.Clock, pause) == nil; {
		v := k.cfg.view()
		err := k.keep(term, v)
		k.to.report(term, v.policy, err)
		if err == nil {
			pause = pollEvery
			retry.Reset()
		} else {
			pause = retry.Next()
		}
	}
}

// keep inspects the chain even if a base has failed: a full target gets space that way.
func (k *keeper) keep(ctx context.Context, v view) (err error) {
	if k.guard.halted(v) != nil { // the shipper reports that
		return nil
	}
	if v.progress != nil && v.awaitsManifest() {
		if err := k.beginManifest(ctx, v); err != nil {
			return err
		}
		v = k.cfg.view()
	}
	if v.progress != nil && isBaseDue(v) {
		err = (&baseUpload{cfg: k.cfg, to: k.to, guard: k.guard, isPaced: !k.hurries}).run(ctx)
		k.hurries = err != nil && (k.hurries || wire.CodeOf(err) == wire.Code_DEADLINE_EXCEEDED)
		v = k.cfg.view()
	}
	isDue := k.cfg.Clock.Now() >= k.inspectAt || v.policy.GetVersion() != k.inspected.GetVersion()
	if v.progress == nil || v.awaitsManifest() || !isDue {
		return err
	}
	pause, inspectErr := k.inspector.inspect(ctx, v)
	if inspectErr == nil {
		k.inspected = v.policy
		k.inspectAt = k.cfg.Clock.Now() + pause
	}
	return cmp.Or(err, inspectErr)
}

// beginManifest marks the target, and commits a manifest of the files that the chain already has there.
func (k *keeper) beginManifest(ctx context.Context, v view) error {
	var chains []*archive.Chain // not read after an error, because the request may still be running
	if err := k.to.call(ctx, v.policy, func(ctx context.Context, t backup.Target) (err error) {
		if err := keepMark(ctx, t, v); err != nil {
			return err
		}
		chains, err = archive.List(ctx, t, v.chain.Prefix())
		return err
	}); err != nil {
		return err
	}
	chain := append(chains, &archive.Chain{})[0]
	if err := k.guard.check(ctx, k.to, v, chain); err != nil {
		return err
	}
	m := chain.DescribeFiles(v.nowUS, v.entryTimeUS)
	return k.cfg.note(ctx, v, &wire.NoteArchive{Kind: &wire.NoteArchive_Manifest{Manifest: m}})
}
