package streams

import (
	"github.com/baton-cluster/baton/internal/wire"
)

// A client must not wait for a producer that is gone. The producers of a stream are the tasks that have its id in their key
// or in their input.

var endTaskFailed = &wire.StreamEnd{
	Reason:  wire.StreamEnd_REASON_FAILED,
	Code:    wire.Code_HANDLER_ERROR,
	Message: "the result handler of the stream's task has failed",
}

var endTaskMissing = &wire.StreamEnd{
	Reason:  wire.StreamEnd_REASON_FAILED,
	Code:    wire.Code_UNKNOWN_METHOD,
	Message: "the server no longer has the stream's task",
}

// checkTasks marks each open stream as failed if the session keeps the failed result handler of one of its tasks, because
// that handler would have closed it. It does the same if one of its tasks is held because the build lacks that task.
func (t *Table) checkTasks(timers []*wire.Timer) {
	if t.IsEmpty() {
		return
	}
	for _, s := range t.streams {
		s.close = nil
		if s.record.GetEnd() == nil {
			s.close = s.noSpace
		}
	}
	for _, task := range timers {
		end := endTaskFailed
		if task.AwaitsCode() {
			end = endTaskMissing
		} else if !task.KeepsResult() {
			continue
		}
		for _, s := range t.streams {
			if s.record.GetEnd() == nil && task.FeedsStream(s.id) {
				s.close = end
			}
		}
	}
}
