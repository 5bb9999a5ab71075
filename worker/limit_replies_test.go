package worker

import (
	"context"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestLargeRepliesHoldBackOnlyTheirCallersQueriesOfThatMethod(t *testing.T) {
	var rooms replyRooms
	eve, ada := wire.UserKey("eve"), wire.UserKey("ada")
	waits := func(who wire.CallerKey, method string, now time.Duration) bool {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		rooms.reserve(ctx, who, method, now).release()
		return ctx.Err() != nil
	}
	rooms.reserve(t.Context(), eve, "item", 0).observe(replyRoomBytes/2, 0)
	rooms.reserve(t.Context(), eve, "item", 0).observe(largeReplyBytes, 0) // a smaller reply does not hide the large one
	second := rooms.reserve(t.Context(), eve, "item", 0)
	if !waits(eve, "item", 0) {
		t.Error("a third reply has room")
	}
	for _, other := range []replyReservation{
		rooms.reserve(t.Context(), ada, "item", 0), rooms.reserve(t.Context(), eve, "count", 0),
		rooms.reserve(t.Context(), eve, "item", largeReplyMemory),
	} {
		if other.bytes != 0 {
			t.Errorf("a query that follows no large reply reserves %d bytes", other.bytes)
		}
	}
	second.release()
	if got := rooms.reserve(t.Context(), eve, "item", 0).bytes; got != replyRoomBytes/2 {
		t.Errorf("after a reply was sent, a query reserves %d bytes", got)
	}
}
