package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

// Each bump also goes into a list and a map, so all faults of the simulation meet collections. The list has the last
// bumpsKept bumps. The map has the number of the last bump for each remainder of a division by remainders, and is
// cleared before every clearOf bumps.
const bumpsKept, remainders, clearOf = 24, 5, 16

var (
	bumps     = handlers.List[[]byte]("bumps") // the sum, a space, and the ballast
	lastBumps = handlers.Map[int64]("last")
)

func recordBump(tx *handlers.Tx, sum, ballast []byte) error {
	n, err := bumps.Append(tx, fmt.Appendf(nil, "%s %s", sum, ballast))
	if err == nil && n%clearOf == 0 {
		err = lastBumps.Clear(tx)
	}
	if err == nil {
		_, err = bumps.Trim(tx, n-bumpsKept)
	}
	return cmp.Or(err, lastBumps.Set(tx, strconv.FormatInt(n%remainders, 10), n))
}

// readCount returns the count of a session that only bumps have changed. It checks that keys and items are those of one
// moment (D5).
func (w *world) readCount(v *handlers.View, _ []byte) ([]byte, error) {
	count, _ := v.Get(counterKey)
	n, _ := strconv.ParseInt(string(count), 10, 64)
	list, err1 := bumps.Read(v, handlers.Span{})
	last, err2 := lastBumps.Read(v, handlers.Range{})
	if err := cmp.Or(err1, err2); err != nil {
		return nil, err
	}
	if int64(len(list.Items)) != min(n, bumpsKept) || int64(len(last.Items)) != min(n, n%clearOf+1, remainders) {
		w.violation("%s: at the count %d the list has %d items, and the map has %v", v.Session(), n, len(list.Items), last.Items)
	}
	for i, item := range list.Items {
		if want := n - int64(len(list.Items)-1-i); item.Number != want || !bytes.HasPrefix(item.Value, fmt.Appendf(nil, "%d ", want)) {
			w.violation(
				"%s: at the count %d the list has item %d, %.12q, in the place of %d",
				v.Session(),
				n,
				item.Number,
				item.Value,
				want,
			)
		}
	}
	for _, item := range last.Items {
		if item.Value > n || item.Value <= n-remainders || item.Key != strconv.FormatInt(item.Value%remainders, 10) {
			w.violation("%s: at the count %d the map has %v", v.Session(), n, item)
		}
	}
	return count, nil
}

// getCount reads a session's count: as a key, or together with the items.
func getCount(ctx context.Context, s *baton.Session, rng *rand.Rand) (baton.Value, error) {
	if rng.IntN(2) == 0 {
		return s.Get(ctx, counterKey)
	}
	r, err := s.Query(ctx, "count with items", nil)
	return baton.Value{Value: r.Payload, Owner: r.Node, Epoch: r.Epoch}, err
}
