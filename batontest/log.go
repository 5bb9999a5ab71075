package batontest

import (
	"time"

	"github.com/baton-cluster/baton/internal/lab/memlog"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// newLog returns the log that stands in for Raft. Each entry but a Tick counts as activity on the clock.
func newLog(clock *nodeClock) *memlog.Log {
	return memlog.New(memlog.Config{
		Stamp: func() (uint64, int64) { return clock.logTimeUS(), clock.Wall().UnixMicro() },
		OnCommit: func(cmds []*wire.Command, _ []*wire.Result, _ *store.Reader) {
			if cmds[0].GetTick() == nil {
				clock.noteActivity()
			}
		},
	})
}

// commit commits one command, and returns an error if it is refused.
func (w *world) commit(cmd *wire.Command) (*wire.Result, error) {
	res := w.log.Commit(cmd)[0]
	w.log.Flush()
	if res.GetCode() != wire.Code_OK {
		return nil, wire.Errorf(res.GetCode(), "the log refused %v", cmd)
	}
	return res, nil
}

func (w *world) location(session string) (loc *wire.Location) {
	w.log.View(func(st *store.Reader) { loc = st.Location(session) })
	return loc
}

// untilDeadline returns the time until the next alarm or expiry, if there is one.
func (w *world) untilDeadline() (left time.Duration, ok bool) {
	var at uint64
	w.log.View(func(st *store.Reader) { at, ok = st.NextDeadline() })
	return time.Duration(int64(at-w.clock.logTimeUS())) * time.Microsecond, ok
}
