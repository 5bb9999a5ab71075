package archiver

import (
	"context"

	"github.com/baton-cluster/baton/internal/archive"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// view holds what the archiver needs of the replicated state, from one moment.
type view struct {
	policy *wire.BackupPolicy
	// progress is nil if there is nothing to do, and the remaining fields are then not set. A cell that is recovering does
	// nothing, because its policy is still that of the restored state.
	progress *wire.ArchiveProgress

	chain       archive.ChainID
	index       uint64
	hash, sum   uint64
	hasCells    bool
	level       uint32
	entryTimeUS uint64 // the time that an entry would get now
	nowUS       int64  // Unix time, checked against the voters' clocks
}

func (c *Config) view() (v view) {
	logTimeUS := c.Log.LogTimeUS()
	c.State.View(func(st *store.Reader) {
		v.policy = st.BackupPolicy()
		if st.Archive() == nil || st.Cells().Recovering() {
			return
		}
		v.progress, v.chain = st.Archive(), archive.ChainOf(st)
		v.index, v.hash, v.level = st.Index(), st.Hash(), st.FeatureLevel()
		v.hasCells, v.sum = st.Cells().Enabled(), st.Cells().BackupPart().Sum
		v.entryTimeUS = max(logTimeUS, st.TimeUS()) - st.JumpedUS()
		v.nowUS = st.UnixUSOf(v.entryTimeUS, c.Clock.Wall().UnixMicro())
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
