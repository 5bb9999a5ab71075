package diskspace

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// While a cell is short of disk space, a command that stores data may have at most rationCommandBytes, and all such
// commands together at most rationBytesPerSecond. At that rate the nodes free the space of old log entries and
// overwritten values far faster than new writes use it.
const (
	rationCommandBytes   = 4 << 10
	rationBytesPerSecond = 1 << 20
)

// Ration limits the size and the rate of the writes that a leader appends to the log while its cell is short of disk
// space. The store's own check does not suffice. The store refuses only writes that make the state larger, and only
// after they are in the log. But every write uses disk space until the log is trimmed and the database compacted.
type Ration struct {
	view  func(func(*store.Reader))
	clock env.Clock
	bytes *rate.Limiter
}

// NewRation returns a Ration. The function view gives it access to this node's replica.
func NewRation(view func(func(*store.Reader)), clock env.Clock) *Ration {
	return &Ration{view, clock, rate.NewLimiter(rationBytesPerSecond, rationBytesPerSecond)}
}

// Screen is called on the leader before cmds are appended to the log (see group.Config.Screen). While the cell is short
// of disk space, it replaces each write that exceeds the limits on size or rate with a copy that has no data. The store
// refuses that copy, unless it repeats a write that was already applied.
func (r *Ration) Screen(cmds []*wire.Command) {
	var short bool
	r.view(func(st *store.Reader) { short = st.IsShortOfDisk() })
	if !short {
		return
	}
	now := time.Unix(0, int64(r.clock.Now()))
	for i, c := range cmds {
		if n := store.StoredBytes(c); n > rationCommandBytes || n > 0 && !r.bytes.AllowN(now, n) {
			cmds[i] = store.StripData(c)
		}
	}
}
