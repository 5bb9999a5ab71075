package handler

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestGreedyMembersLeaveStreamsForOthers(t *testing.T) {
	var records []*wire.Timer
	fill := func(user string) (opened int) {
		record := &wire.StreamRecord{Identity: user}
		for ; ; opened++ {
			if _, err := checkStreamLimits(records, record.Client().MemberID(), nil); err != nil {
				return opened
			}
			records = append(records, &wire.Timer{State: &wire.TimerState{Stream: record}})
		}
	}
	for i := range 20 {
		fill(fmt.Sprint("eve", i))
	}
	if opened := fill("ada"); opened != fewStreams {
		t.Errorf("a newcomer opens %d streams, and the session has %d", opened, len(records))
	}
}
