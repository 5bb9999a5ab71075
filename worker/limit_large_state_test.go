package worker

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

func TestLargeStateIsReportedOnceForEachType(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorldWith(t, func(*testApp) {}, "a")
		for id, kiB := range map[string]int{"cart:1": 17, "cart:2": 17, "room:1": 15, "untyped": 17} {
			c := w.open("a", id, true)
			c.ok(c.write("put", "k="+strings.Repeat("x", kiB<<10)), "k")
		}
		synctest.Wait()
		if got := w.workers["a"].largeTypes.names; !slices.Equal(got, []string{"cart"}) {
			t.Errorf("the node has warned of %q", got)
		}
	})
}
