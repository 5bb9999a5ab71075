package cells

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// spreadTimeout bounds SpreadSettings. It allows for one node that is cut off.
const spreadTimeout = attemptTimeout + 2*time.Second

var (
	methodReadSettings  = peer.Method[*wire.Tick, *wire.CellRecord]{Name: "cell.read-settings", ServedBy: peer.LeaderOfCell}
	methodAdoptSettings = peer.Method[*wire.CellRecord, *wire.Tick]{Name: "cell.adopt-settings", ServedBy: peer.LeaderOfCell}
	methodRevocations   = peer.Method[*wire.RevocationRangesReq, *wire.CopyRoster]{
		Name:     "cell.revocation-ranges",
		ServedBy: peer.LeaderOfCell,
	}
)

// SpreadSettings makes all other cells commit the first cell's present settings now, instead of in the background.
// It returns the cells that did not confirm that within a few seconds. They catch up by themselves.
func (c *Client) SpreadSettings(ctx context.Context) (lagging []uint32) {
	var members []*wire.CellMember
	c.read(func(cells state.Cells) { members = cells.List().GetMembers() })
	if len(members) < 2 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, spreadTimeout)
	defer cancel()
	first, readErr := Call(ctx, c, wire.FirstCell, methodReadSettings, &wire.Tick{})
	if readErr == nil {
		members = first.GetCells().GetMembers()
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range members[1:] {
		wg.Go(func() {
			err := readErr
			if err == nil {
				_, err = Call(ctx, c, m.GetId(), methodAdoptSettings, first)
			}
			if err != nil {
				mu.Lock()
				defer mu.Unlock()
				lagging = append(lagging, m.GetId())
			}
		})
	}
	wg.Wait()
	slices.Sort(lagging)
	return lagging
}

// Labels returns "cell NAME" for each of cells, for lists that also name nodes.
func (c *Client) Labels(cells []uint32) (labels []string) {
	for _, id := range cells {
		labels = append(labels, "cell "+c.Name(id))
	}
	return labels
}

// settingsCopier serves SpreadSettings, and keeps this cell's revocations of identities equal to the first cell's.
// The other settings arrive with the first cell's record.
type settingsCopier struct {
	client *Client
	wake   signal
}

func newSettingsCopier(c *Client) *settingsCopier {
	s := &settingsCopier{client: c, wake: newSignal()}
	methodReadSettings.Register(c.cfg.Services, s.serveRead)
	methodAdoptSettings.Register(c.cfg.Services, s.serveAdopt)
	methodRevocations.Register(c.cfg.Services, s.serveRevocations)
	return s
}

func (s *settingsCopier) run(ctx context.Context) {
	for failures := 0; ; {
		var sources []*wire.CellRecord
		s.client.read(func(cells state.Cells) {
			if !cells.HasRevocationsOfRoster() {
				sources = cells.Others()
			}
		})
		var timeout time.Duration
		if len(sources) == 0 {
			failures = 0
		} else {
			// The first cell comes first. While it is down, another cell may have its revocations.
			source := sources[failures%len(sources)].GetId()
			if err := s.copyRevocations(ctx, source); err != nil && ctx.Err() == nil {
				if failures++; failures == 1 {
					s.client.cfg.Logger.Warn("this cell lacks changes of the revocations, and keeps trying to copy them", "err", err)
				}
			}
			timeout = compareEvery
		}
		if !s.wake.wait(ctx, s.client.cfg.Clock, timeout) {
			return
		}
	}
}

// serveRead returns the first cell's record, with all changes that were committed before.
func (s *settingsCopier) serveRead(ctx context.Context, tick *wire.Tick) (r *wire.CellRecord, err error) {
	_, err = s.client.commit(ctx, wire.FirstCell, &wire.Command{Kind: &wire.Command_Tick{Tick: tick}})
	s.client.read(func(cells state.Cells) { r = cells.Record(wire.FirstCell) })
	return r, err
}

// serveAdopt returns when this cell has the settings of the first cell's record, or later ones.
func (s *settingsCopier) serveAdopt(ctx context.Context, first *wire.CellRecord) (*wire.Tick, error) {
	// The second command has no ranges. It shuts out delayed ranges of an older version, which could otherwise lift a
	// revocation after the comparison below. Its refusal means that they are shut out already.
	results, err := s.client.Propose(
		ctx,
		s.client.ID(),
		copyCommand(
			&wire.CopyRoster{Records: []*wire.CellRecord{first}},
		),
		copyCommand(&wire.CopyRoster{RevocationsVersion: first.GetVersion()}),
	)
	if err != nil {
		return nil, err
	}
	if code := results[0].GetCode(); code != wire.Code_OK {
		return nil, wire.Errorf(code, "the first cell's record was refused")
	}
	var complete bool
	s.client.read(func(cells state.Cells) {
		complete = cells.Record(wire.FirstCell).GetVersion() >= first.GetVersion() && cells.HasRevocationsOfRoster()
	})
	if !complete {
		err = s.copyRevocations(ctx, wire.FirstCell)
	}
	return &wire.Tick{}, err
}

func copyCommand(c *wire.CopyRoster) *wire.Command {
	return &wire.Command{Kind: &wire.Command_CopyRoster{CopyRoster: c}}
}

// copyRevocations copies the ranges in which this cell differs from source, in one pass.
func (s *settingsCopier) copyRevocations(ctx context.Context, source uint32) error {
	for req := (&wire.RevocationRangesReq{}); ; {
		s.client.read(func(cells state.Cells) {
			req.Sums, req.Version = cells.RevocationSums(), max(
				cells.Row().GetRevocationsVersion(),
				cells.Record(wire.FirstCell).GetVersion(),
			)
		})
		page, err := Call(ctx, s.client, source, methodRevocations, req)
		if err != nil || len(page.GetRevocations()) == 0 {
			return err
		}
		res, err := s.client.commit(ctx, s.client.ID(), copyCommand(page))
		switch last := page.Revocations[len(page.Revocations)-1].GetLast(); {
		case res.GetCode() == wire.Code_RETRY: // a concurrent pass has committed a later version
		case err != nil || last == math.MaxUint64:
			return err
		default:
			req.From = last + 1
		}
	}
}

func (s *settingsCopier) serveRevocations(_ context.Context, req *wire.RevocationRangesReq) (page *wire.CopyRoster, err error) {
	s.client.read(func(cells state.Cells) { page = cells.RevocationsDifferingFrom(req.GetSums(), req.GetFrom()) })
	if page == nil || page.GetRevocationsVersion() < req.GetVersion() {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "its revocations are outdated")
	}
	return page, nil
}
