package streams

import (
	"bytes"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// A client must neither wait for a producer that is gone, nor get a clean end while one is at work. The producers of a
// stream are the tasks that have its id in their key or in their input, and an app's memory.

// endRebuilt has the close code 1012, "service restart", after which the clients of libraries reconnect.
var endRebuilt = &wire.StreamEnd{
	Reason:  wire.StreamEnd_REASON_LOST,
	Code:    wire.Code_STREAM_LOST,
	Message: "the app that has fed the stream from its memory was replaced",
	Status:  1012,
}

// checkTasks decides for each open stream whether it closes because of its tasks. A stream fails if the result handler of
// one of them has failed for good, because that handler would have closed it. A stream that is to end after its tasks
// closes when it has none.
func (t *Table) checkTasks(timers []*wire.Timer) {
	if t.IsEmpty() {
		return
	}
	for _, s := range t.streams {
		s.close = nil
		if s.record.GetEndsAfterTasks() && s.record.GetEnd() == nil {
			s.close = &wire.StreamEnd{}
		}
	}
	for _, task := range timers {
		if !task.GetId().IsTask() {
			continue
		}
		for _, s := range t.streams {
			switch {
			case s.record.GetEnd() != nil, s.close.GetCode() != wire.Code_OK:
			case task.KeepsFailure() && s.isFedBy(task):
				s.close = &wire.StreamEnd{
					Reason:  wire.StreamEnd_REASON_FAILED,
					Code:    wire.Code_HANDLER_ERROR,
					Message: "the result handler of the stream's task has failed",
				}
			case s.close != nil && s.isFedBy(task):
				s.close = nil
			}
		}
	}
}

func (s *stream) isFedBy(task *wire.Timer) bool {
	return strings.Contains(task.GetId().GetKey(), s.id) || bytes.Contains(task.GetPayload(), []byte(s.id))
}

// CheckMemories marks the open streams for release that an app has fed from its memory, if the callback reports that no
// app does that any longer for a stream of their name. It asks only once for each version of the connected apps.
func (t *Table) CheckMemories(appsVersion uint64, isGone func(name string) bool) {
	if appsVersion == t.appsVersion {
		return
	}
	t.appsVersion = appsVersion
	for _, s := range t.streams {
		if s.record.GetInMemory() && s.record.GetEnd() == nil && isGone(s.timer.GetId().GetName()) {
			s.releaseAs(endRebuilt)
		}
	}
}
