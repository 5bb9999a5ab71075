package memcluster

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/store/state"
)

// newLog returns the log that stands in for Raft. Each entry but a Tick counts as activity on the clock.
func (c *Cluster) newLog() *memlog.Log {
	return memlog.New(memlog.Config{
		Stamp: func() (uint64, int64) { return c.Clock.LogTimeUS(), c.Clock.Wall().UnixMicro() },
		OnCommit: func(cmds []*wire.Command, results []*wire.Result, leader *state.Reader) {
			if cmds[0].GetTick() == nil {
				c.Clock.noteActivity()
			}
			if c.cfg.OnCommit != nil {
				c.cfg.OnCommit(cmds, results, leader)
			}
		},
	})
}

// Commit commits one command, and returns an error if it is refused.
func (c *Cluster) Commit(cmd *wire.Command) (*wire.Result, error) {
	res := c.Log.Commit(cmd)[0]
	c.Log.Flush()
	if res.GetCode() != wire.Code_OK {
		return nil, wire.Errorf(res.GetCode(), "the log refused %v", cmd)
	}
	return res, nil
}

// Location returns the location of a session according to the leader.
func (c *Cluster) Location(session string) (loc *wire.Location) {
	c.Log.View(func(st *state.Reader) { loc = st.Location(session) })
	return loc
}

// untilDeadline returns the time until the next alarm or expiry, if there is one.
func (c *Cluster) untilDeadline() (left time.Duration, ok bool) {
	var at uint64
	c.Log.View(func(st *state.Reader) { at, ok = st.NextDeadline() })
	return time.Duration(int64(at-c.Clock.LogTimeUS())) * time.Microsecond, ok
}
