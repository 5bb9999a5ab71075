package archive

import (
	"context"
	"fmt"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// takenBackMax bounds the lines of each kind that TakenBack returns.
const takenBackMax = 500

// TakenBack lists, for an operator, the expulsions from the matching sessions that the chain has after a restored state. The log
// also has the commands that the cluster refused, so the list may have too much. If it may have too little, its last line
// says so.
func (r *Reader) TakenBack(ctx context.Context, chain *Chain, restored *state.Reader, ofSession func(id string) bool) []string {
	list := newLineList()
	return list.end(r.eachLaterEntry(ctx, chain, restored.Index(), func(_ uint64, e *wire.Entry) { list.addExpulsions(e, ofSession) }))
}

// eachLaterEntry calls visit with each entry after an index. It returns why it may have missed some, or "".
func (r *Reader) eachLaterEntry(ctx context.Context, chain *Chain, scanned uint64, visit func(uint64, *wire.Entry)) (doubt string) {
	hasGap := false
	err := r.eachSegment(ctx, chain.SegmentsAfter(scanned), func(f File, s *fsm.Segment) (bool, error) {
		hasGap = hasGap || f.First > scanned+1
		for _, e := range s.Entries {
			if e.GetIndex() <= scanned {
				continue
			}
			entry, err := decode(f, e)
			if err != nil {
				return false, err
			}
			scanned = e.GetIndex()
			visit(scanned, entry)
		}
		return true, nil
	})
	switch {
	case err != nil:
		return "a later file is unreadable: " + wire.AsError(err).Message
	case hasGap || len(chain.Bases) > 0 && chain.Bases[len(chain.Bases)-1].Last > scanned:
		return "the archive has a gap after this moment"
	}
	return ""
}

// BytesAfter returns the size of the segments after the cut, which TakenBack and ReadLaterAccess read.
func (c Cut) BytesAfter() (bytes int64) {
	if c.Chain == nil {
		return 0
	}
	last := c.Base.Last
	if n := len(c.Segments); n > 0 {
		last = c.Segments[n-1].Last
	}
	for _, f := range c.Chain.SegmentsAfter(last) {
		bytes += f.Bytes
	}
	return bytes
}

// lineList collects the lines of TakenBack.
type lineList struct {
	lines  []string
	seen   map[string]bool
	counts map[string]int // by format
	isCut  bool
}

func newLineList() *lineList { return &lineList{seen: map[string]bool{}, counts: map[string]int{}} }

func (l *lineList) add(wallUS int64, format string, args ...any) {
	switch text := fmt.Sprintf(format, args...); {
	case l.seen[text]:
	case l.counts[format] == takenBackMax:
		l.isCut = true
	default:
		l.seen[text] = true
		l.counts[format]++
		l.lines = append(l.lines, FormatTime(TimeOf(wallUS))+"  "+text)
	}
}

func (l *lineList) addExpulsions(e *wire.Entry, ofSession func(id string) bool) {
	for _, c := range e.GetCommands() {
		for _, user := range c.GetWrite().GetExpel() {
			if ofSession(c.Session()) {
				l.add(e.GetWallUs(), "user %q was expelled from session %q", user, c.Session())
			}
		}
	}
}

// end returns the lines, and adds a warning if they may be incomplete. doubt is the reason for that, or empty.
func (l *lineList) end(doubt string) []string {
	switch {
	case doubt != "":
		return append(l.lines, "and perhaps more, because "+doubt)
	case l.isCut:
		return append(l.lines, fmt.Sprintf("and more: only the first %d of each kind are listed", takenBackMax))
	}
	return l.lines
}
