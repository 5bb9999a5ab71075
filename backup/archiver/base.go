package archiver

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// After each block, a base pauses for restFactor times as long as the block took to encode, but at most for restMax.
	restFactor = 4
	restMax    = 100 * time.Millisecond
)

// baseUpload is one attempt to write a base.
type baseUpload struct {
	cfg     *Config
	to      *connection
	guard   *historyGuard
	isPaced bool

	bytes atomic.Int64 // that the target has taken
}

func (u *baseUpload) run(ctx context.Context) error {
	if err := u.cfg.Log.Barrier(ctx); err != nil {
		return err
	}
	v, began := u.cfg.view(), u.cfg.Clock.Now() // before the state is opened, which then has at least the keys of this epoch
	if v.progress == nil || v.awaitsManifest() {
		return nil
	}
	if _, err := u.guard.list(ctx, u.to, v, v.chain.Prefix()); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	content, info, err := u.cfg.OpenBase(func(w io.Writer) io.Writer {
		if !u.isPaced {
			return w
		}
		return &pacedWriter{ctx: ctx, w: w, clock: u.cfg.Clock, resumed: u.cfg.Clock.Now()}
	})
	if err != nil {
		return err
	}
	defer content.Close()
	opened := u.cfg.view()
	if opened.progress.GetEpoch() != v.progress.GetEpoch() { // the keys may be those of another target
		return nil
	}
	file := archive.File{Chain: v.chain, Last: info.Index, Time: archive.TimeOf(opened.nowUS), Sum: info.Sum, HasSum: true}
	file.Stamp, _ = u.cfg.stamp(info.Index)
	go u.watch(ctx, v, cancel)
	if err := u.to.call(ctx, v.policy, func(ctx context.Context, t backup.Target) error {
		return u.to.put(ctx, t, file.Name(), io.TeeReader(content, byteCounter{&u.bytes}))
	}); err != nil {
		if errors.Is(context.Cause(ctx), errBaseUnwanted) {
			return nil
		}
		return err
	}
	u.cfg.Logger.Info("wrote a base of the backup", "name", file.Name(), "bytes", u.bytes.Load(), "took", u.cfg.Clock.Now()-began)
	stored := &wire.ArchivedFile{
		Last:        file.Last,
		UnixUs:      file.Time.UnixMicro(),
		Bytes:       uint64(u.bytes.Load()),
		EntryTimeUs: opened.entryTimeUS,
	}
	err = u.cfg.note(ctx, v, &wire.NoteArchive{Kind: &wire.NoteArchive_Base{Base: stored}})
	if errors.Is(context.Cause(ctx), errBaseUnwanted) {
		return nil
	}
	return err
}

var errBaseUnwanted = errors.New("the target or the keys have changed, or the backup is halted")

// watch ends the upload if the policy no longer wants it, or if the chain has got another history.
func (u *baseUpload) watch(ctx context.Context, v view, cancel context.CancelCauseFunc) {
	for env.Sleep(ctx, u.cfg.Clock, pollEvery) == nil {
		if now := u.cfg.view().progress; now.GetEpoch() != v.progress.GetEpoch() || now.GetForeign() != nil {
			cancel(errBaseUnwanted)
		}
	}
}

type byteCounter struct{ total *atomic.Int64 }

func (c byteCounter) Write(p []byte) (int, error) {
	c.total.Add(int64(len(p)))
	return len(p), nil
}

// pacedWriter makes its caller rest in proportion to the time between two writes. A base so takes a fixed share of one
// processor, however well the data compresses.
type pacedWriter struct {
	ctx     context.Context
	w       io.Writer
	clock   env.Clock
	resumed time.Duration
}

func (p *pacedWriter) Write(b []byte) (int, error) {
	worked := p.clock.Now() - p.resumed
	n, err := p.w.Write(b)
	if err == nil {
		err = env.Sleep(p.ctx, p.clock, min(restFactor*worked, restMax))
	}
	p.resumed = p.clock.Now()
	return n, err
}
