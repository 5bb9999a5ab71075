package archive

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Span names the states of a cell between two log entries.
type Span struct {
	From, To           time.Time
	FromIndex, ToIndex uint64
}

// SpanOf converts a span of a manifest.
func SpanOf(s *wire.ArchiveSpan) Span {
	return Span{From: TimeOf(s.GetFromUnixUs()), To: TimeOf(s.GetToUnixUs()), FromIndex: s.GetFromIndex(), ToIndex: s.GetToIndex()}
}

func (s Span) proto() *wire.ArchiveSpan {
	return &wire.ArchiveSpan{FromUnixUs: s.From.UnixMicro(), ToUnixUs: s.To.UnixMicro(), FromIndex: s.FromIndex, ToIndex: s.ToIndex}
}

// Span returns the states that the interval can restore.
func (v Interval) Span() Span {
	return Span{From: v.Start().Time, To: v.End().Time, FromIndex: v.Start().Last, ToIndex: v.End().Last}
}

func spansOf(intervals []Interval) (spans []Span) {
	for _, v := range intervals {
		spans = append(spans, v.Span())
	}
	return spans
}

// subtract returns the parts of the spans wanted that the spans present do not cover. Both lists are in the order of
// the log. A part begins with the last state before it that is present, and ends with the next, where those exist.
func subtract(wanted, present []Span) (missing []Span) {
	for _, rest := range wanted {
		isCovered := false
		for _, p := range present {
			if p.ToIndex < rest.FromIndex || p.FromIndex > rest.ToIndex {
				continue
			}
			if p.FromIndex > rest.FromIndex {
				missing = append(missing, Span{From: rest.From, FromIndex: rest.FromIndex, To: p.From, ToIndex: p.FromIndex})
			}
			rest.From = p.To
			rest.FromIndex = p.ToIndex
			isCovered = p.ToIndex >= rest.ToIndex
		}
		if !isCovered {
			missing = append(missing, rest)
		}
	}
	return missing
}
