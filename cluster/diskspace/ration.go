package diskspace

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// While a cell is short of disk, it accepts commands that store data only up to rationCommandBytes each, and
// rationBytesPerSecond in all. Its nodes reclaim log and overwritten values far faster than that.
const (
	rationCommandBytes   = 4 << 10
	rationBytesPerSecond = 1 << 20
)

// Ration bounds what a leader lets into the log while its cell is short of disk. Apply refuses only growth, but each
// write takes disk until it is compacted, and so does a write that Apply refuses.
type Ration struct {
	view  func(func(*store.Reader))
	clock env.Clock
	bytes *rate.Limiter
}

// NewRation returns a Ration. The function view gives it access to this node's replica.
func NewRation(view func(func(*store.Reader)), clock env.Clock) *Ration {
	return &Ration{view, clock, rate.NewLimiter(rationBytesPerSecond, rationBytesPerSecond)}
}

// Screen implements group.Config.Screen.
func (r *Ration) Screen(cmds []*wire.Command) {
	var short bool
	r.view(func(st *store.Reader) { short = st.IsShortOfDisk() && st.FeatureLevel() >= 2 })
	if !short {
		return
	}
	now := time.Unix(0, int64(r.clock.Now()))
	for i, c := range cmds {
		if n := store.StoredBytes(c); n > rationCommandBytes || n > 0 && !r.bytes.AllowN(now, n) {
			cmds[i] = store.WithoutRoom(c)
		}
	}
}
