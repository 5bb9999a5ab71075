package app

import (
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestLowestVersionThatReadsASessionServesIt: apps with the versions 1 and 3 are connected. Only the second has "new".
func TestLowestVersionThatReadsASessionServesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestPool(t)
		old := p.connectWithState("score", 1)
		for range 8 {
			p.connectWithState("score", 3)
		}
		p.connectWithState("new", 3)
		const none = 0
		expect := func(stored uint32, method string, want uint32) {
			t.Helper()
			app, err := p.chooseAt("game:1", stored, kindCall, method)
			switch {
			case want == none && wire.CodeOf(err) != wire.Code_NO_APP:
				t.Errorf("%s at version %d does not wait for an app: %v", method, stored, err)
			case want != none && (err != nil || app.conn.types["game"].StateVersion != want):
				t.Errorf("%s at version %d does not go to version %d: %v", method, stored, want, err)
			}
		}
		expect(0, "score", 1)
		expect(1, "score", 1)
		expect(1, "new", none)
		expect(2, "score", 3)
		expect(3, "new", 3)
		expect(4, "score", none)
		old.send(`{"type":"leaving"}`)
		expect(1, "new", 3)
	})
}
