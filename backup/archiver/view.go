package archiver

import (
	"context"

	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// view holds what the archiver needs of the replicated state, from one moment.
type view struct {
	policy *wire.BackupPolicy
	// progress is nil if there is nothing to do, and the remaining fields are then not set. A cell that is recovering does
	// nothing, because its policy is still that of the restored state.
	progress *wire.ArchiveProgress
	// manifest is that of the progress. It is nil until the target is marked.
	manifest *wire.ArchiveManifest

	chain       archive.ChainID
	index       uint64
	hash, sum   uint64
	hasCells    bool
	level       uint32
	entryTimeUS uint64 // the time that an entry would get now
	nowUS       int64  // the Unix time that the archive would give that entry
	isFirstCell bool
	// clockStepUS is how far the voters' clocks are ahead of the archive's time, while that is in doubt.
	clockStepUS int64
	// mayFollowClocks is set once that step has lasted long enough.
	mayFollowClocks bool
}

// awaitsManifest reports whether the leader must mark the target and commit a manifest, before it uploads anything.
func (v view) awaitsManifest() bool { return v.manifest == nil }

func (v view) lineage() archive.Lineage { return archive.LineageOf(v.chain.Cluster) }

func (c *Config) view() (v view) {
	logTimeUS := c.Log.LogTimeUS()
	c.State.View(func(st *state.Reader) {
		v.policy = st.BackupPolicy()
		if st.Archive() == nil || st.Cells().Recovering() {
			return
		}
		v.progress, v.chain = st.Archive(), archive.ChainOf(st)
		v.index, v.hash, v.level = st.Index(), st.Hash(), st.FeatureLevel()
		v.hasCells, v.sum = st.Cells().Enabled(), st.Cells().BackupPart().Sum
		v.entryTimeUS = max(logTimeUS, st.TimeUS()) - st.JumpedUS()
		v.nowUS = st.ArchiveTimeUS(v.entryTimeUS, c.Clock.Wall().UnixMicro())
		v.isFirstCell = st.Cells().ID() == wire.FirstCell
		v.manifest = v.progress.GetManifest()
		if v.manifest != nil {
			v.nowUS = max(v.nowUS, v.progress.GetUnixUs()) // the former leader's clock may have been a little ahead
		}
		if clock := v.manifest.GetClock(); clock.GetOpen() != nil {
			v.clockStepUS = st.ClocksOffsetUS() - clock.GetOffsetUs()
			v.mayFollowClocks = store.HasClockStepLasted(st, v.entryTimeUS)
		}
	})
	return v
}

// note commits a change of the archive for the epoch of v. A refusal is no error: the next view shows what is left to do.
func (c *Config) note(ctx context.Context, v view, note *wire.NoteArchive) error {
	note.Epoch = v.progress.GetEpoch()
	_, err := c.Log.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_NoteArchive{NoteArchive: note}})
	return err
}

// noteGap gives up the entries up to the index of v, which makes a base due.
func (c *Config) noteGap(ctx context.Context, v view, why string) error {
	if v.progress.GetUnprotectedUnixUs() == 0 {
		c.Logger.Error("the backup has a gap until its next base", "why", why, "after_index", v.progress.GetIndex())
	}
	return c.note(ctx, v, &wire.NoteArchive{Kind: &wire.NoteArchive_GapUntil{GapUntil: v.index}})
}
