// The code of docs/guides/testing.md.

package guides

import (
	"context"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

// testBank accepts each card.
type testBank struct{}

func (testBank) Charge(context.Context, int, string) (string, error) { return "receipt", nil }

// TestPaidCartStays runs three nodes in memory. In your project, it belongs in a file whose name ends in _test.go.
func TestPaidCartStays(t *testing.T) {
	newMux := func() *handlers.Mux { return NewMux(testBank{}) }
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		ada := c.Open("ada", baton.OpenOptions{})
		batontest.Call(ada, Add, Item{SKU: "tea", Cents: 350})
		batontest.Call(ada, Touch, struct{}{})
		batontest.Call(ada, Pay, struct{}{})
		c.CrashOwner(ada.ID())
		c.AwaitTasks(ada.ID())
		c.Advance(time.Hour)
		if got := batontest.Query(ada, Total, struct{}{}); got != 350 {
			t.Errorf("the total is %d", got)
		}
	})
}
