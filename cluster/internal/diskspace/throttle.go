package diskspace

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// While a cell is short of disk space, a command that stores data may have at most throttleCommandBytes, and all such
// commands together at most throttleBytesPerSecond. At that rate the nodes free the space of old log entries and
// overwritten values far faster than new writes use it.
const (
	throttleCommandBytes   = 4 << 10
	throttleBytesPerSecond = 1 << 20
)

// Throttle limits the size and the rate of the writes that a leader appends to the log while its cell is short of disk
// space. The store's own check does not suffice. The store refuses only writes that make the state larger, and only
// after they are in the log. But every write uses disk space until the log is trimmed and the database compacted.
type Throttle struct {
	view  func(func(*state.Reader))
	clock env.Clock
	bytes *rate.Limiter
}

// NewThrottle returns a Throttle. The function view gives it access to this node's replica.
func NewThrottle(view func(func(*state.Reader)), clock env.Clock) *Throttle {
	return &Throttle{view, clock, rate.NewLimiter(throttleBytesPerSecond, throttleBytesPerSecond)}
}

// Screen is called on the leader before cmds are appended to the log (see group.Config.Screen). While the cell is short
// of disk space, it replaces each write that exceeds the limits on size or rate with a copy that has no data. The store
// refuses that copy, unless it repeats a write that was already applied.
func (t *Throttle) Screen(cmds []*wire.Command) {
	var short bool
	t.view(func(st *state.Reader) { short = st.IsShortOfDisk() })
	if !short {
		return
	}
	now := time.Unix(0, int64(t.clock.Now()))
	for i, c := range cmds {
		if n := store.StoredBytes(c); n > throttleCommandBytes || n > 0 && !t.bytes.AllowN(now, n) {
			cmds[i] = store.StripData(c)
		}
	}
}
