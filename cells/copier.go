package cells

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// copyAbove is the size of a session's items above which they are copied before the session moves.
	copyAbove = 1 << 20
	// pieceBytes is the size from which a piece gets no further item.
	pieceBytes = 256 << 10
	// lastChangesBytes is the size of changes that are left for the pause of the move.
	lastChangesBytes = pieceBytes / 4
	// copiesMax bounds the sessions whose items are being copied, or are kept up to date.
	copiesMax = 8
	// changesEvery is how often a complete copy looks for changes.
	changesEvery = 20 * time.Millisecond
)

// copier copies the items of a handoff's large sessions to its target while they serve. The two logs have its progress.
type copier struct {
	*mover
	handoff   *wire.Handoff
	completed signal // some copy has become complete

	mu      sync.Mutex
	running map[string]bool
	err     error // of the last copy that has failed
}

// ensure begins or resumes the copy of a session's items, if there is space for another copy. That goes on until the
// session has left, a command fails, or ctx ends. ensure reports whether the copy is complete, but for recent changes.
func (c *copier) ensure(ctx context.Context, session string) (complete bool) {
	c.client.read(func(cells state.Cells) {
		p := cells.ItemCopy(session)
		complete = p != nil && p.ScannedAll
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.running[session] && len(c.running) < copiesMax {
		c.running[session] = true
		c.copies.Go(func() {
			err := c.copyItems(ctx, session)
			c.mu.Lock()
			defer c.mu.Unlock()
			delete(c.running, session)
			if err != nil && c.isHere(session) {
				c.err = wire.Errorf(wire.CodeOf(err), "the items of session %q are not copied: %w", session, err)
			}
			c.completed.notify()
		})
	}
	return complete
}

func (c *copier) isHere(session string) (here bool) {
	c.client.cfg.View(func(st *state.Reader) { here = st.HasSession(session) })
	return here
}

// await waits until a copy has become complete or has ended, but not for long. It returns the error of a copy that has
// failed since the last call.
func (c *copier) await(ctx context.Context) (err error) {
	c.completed.wait(ctx, c.client.cfg.Clock, retryMax)
	c.mu.Lock()
	defer c.mu.Unlock()
	err, c.err = c.err, nil
	return err
}

// copyItems sends pieces until the session or its copy is gone. The scan gets twice the bytes of the changes, so it
// overtakes a writer that appends.
func (c *copier) copyItems(ctx context.Context, session string) error {
	err := c.record(ctx, &wire.CopyItems{Handoff: c.handoff, Session: session})
	for owed := 0; err == nil; {
		piece, isChange, goesOn := c.nextPiece(session, owed > 0)
		switch {
		case !goesOn:
			return nil
		case piece == nil:
			err = env.Sleep(ctx, c.client.cfg.Clock, changesEvery)
			continue
		case isChange:
			owed = 2 * piece.Bytes
		default:
			owed -= piece.Bytes
		}
		if err = c.send(ctx, piece); err == nil && piece.Settle.GetScannedAll() {
			c.completed.notify()
		}
	}
	return err
}

// nextPiece returns nil if there is too little to send. With scanFirst, changes wait while the scan has items left.
func (c *copier) nextPiece(session string, scanFirst bool) (piece *state.Piece, isChange, goesOn bool) {
	c.client.cfg.View(func(st *state.Reader) {
		cells := st.Cells()
		s, p := st.Header(session), cells.ItemCopy(session)
		if goesOn = s != nil && p != nil && cells.Own().GetOutgoing().GetGeneration() == c.handoff.GetGeneration(); !goesOn {
			return
		}
		if isChange = p.ChangedBytes() > lastChangesBytes && (p.ScannedAll || !scanFirst); isChange {
			piece = cells.NextChanges(s, p, pieceBytes)
		} else if !p.ScannedAll {
			piece = cells.NextItems(s, p, pieceBytes)
		}
	})
	return piece, isChange, goesOn
}

// send commits a piece in the target's log, and then records that in this cell's.
func (c *copier) send(ctx context.Context, piece *state.Piece) error {
	pages := c.newImportPages(ctx, c.handoff)
	pages.page.Pieces = append(pages.page.Pieces, piece.ItemPiece)
	pages.added(piece.ItemPiece)
	if err := pages.flush(); err != nil {
		return err
	}
	return c.record(ctx, piece.Settle)
}

func (c *copier) record(ctx context.Context, cmd *wire.CopyItems) error {
	_, err := c.client.commit(ctx, c.handoff.GetSource(), &wire.Command{Kind: &wire.Command_CopyItems{CopyItems: cmd}})
	return err
}
