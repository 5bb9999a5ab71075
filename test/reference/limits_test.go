package reference

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/record"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/channels"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker"
	"github.com/baton-cluster/baton/worker/app"
	"github.com/baton-cluster/baton/worker/handler"
)

// count and size print figures as the pages do.
type (
	count int
	size  int
)

func (n count) String() string {
	if n < 1000 {
		return strconv.Itoa(int(n))
	}
	return fmt.Sprintf("%s,%03d", n/1000, int(n%1000))
}

func (n size) String() string {
	units := []string{"bytes", "KiB", "MiB", "GiB"}
	for ; n%1024 == 0; n /= 1024 {
		units = units[1:]
	}
	return fmt.Sprint(int(n), " ", units[0])
}

func TestReferenceHasTheLimits(t *testing.T) {
	f := fmt.Sprintf
	rig.PageStates(t, pages+"limits.md",
		f("| %s; a key %s, a value %s |", size(wire.StateBytesMax), size(wire.KeyBytesMax), size(wire.ValueBytesMax)),
		f("| %s, or as the setting `session-items` says, in up to %d collections", size(wire.ItemBytesDefault), wire.CollectionsMax),
		f("| %d tags of %s, and a summary of %s", wire.TagsMax, size(wire.TagBytesMax), size(wire.SummaryBytesMax)),
		f("session id | %s", size(wire.SessionIDBytesMax)),
		f("a user's name %s, an independent field's name %s bytes", size(wire.IdentityBytesMax), count(wire.LoginFieldNameBytesMax)),
		f("session TTL | %d days", wire.TTLMax/(24*time.Hour)),
		f("clients attached to one session | %d,", wire.ClientWindowsMax),
		f("in a move | %s", size(wire.LiveBytesMax)),

		f("of one handler | %s together", size(handler.EffectBytesMax)),
		f("it changes %s, and reads %s or %s", count(wire.ItemChangesMax), count(handler.ReadItemsMax), size(handler.ReadBytesMax)),
		f("pages of up to %s items and %s", count(wire.PageItemsMax), size(wire.PageBytesMax)),
		f("the reply of a call | %s; of a query, %s", size(wire.SharedReplyBytesMax), size(wire.QueryReplyBytesMax)),
		f("idempotency keys | %s, kept for %d minutes", size(wire.IdempotencyKeyBytesMax), wire.RecordLife/time.Minute),

		f("unreceived pushes of a session | %d, and %s", wire.OutboxMax, size(wire.OutboxBytesMax)),
		f("| %s pushes, %s and %d minutes", count(wire.PastPushesMax), size(wire.PastPushBytesMax), wire.PastPushLife/time.Minute),
		f("alarms, tasks and streams of a session | %d,", wire.AlarmsMax),
		f("%d for senders and members, and %d returned messages", wire.RetryTimersMax, worker.KeptMessagesMax),
		f("of a task | %s, with %s of results", count(wire.JournalNamesMax), size(wire.JournalBytesMax)),
		f("| %d and %s from one sender", wire.SendsMax, size(wire.SendBytesMax)),
		f("%s and %s for one receiver", count(wire.InboxMax), size(wire.InboxBytesMax)),

		f("| %d for a session, and %d for a member", wire.StreamsPerSessionMax, wire.StreamsPerMemberMax),
		f("a message of a client or of a task | %s", size(wire.StreamInputBytesMax)),
		f("a stream's data | %s", size(wire.StreamDataBytesMax)),
		f("| Above %s, tasks", size(wire.StreamUnreadBytesMax)),
		f("Above %s the stream closes", size(wire.StreamBacklogMax)),
		f("such messages of all streams | %s in a session", size(wire.SessionBacklogMax)),

		f("apps | %d at each node", app.ConnsMax),
		f("%d channels for each WebSocket", channels.PerWebSocketMax),
		f("API tokens | %s", count(wire.APITokensMax)),
		f("operators and machines | %d", wire.CredentialsMax),
		f("join tokens | %d, each for at most %d nodes", wire.JoinTokensMax, wire.JoinTokenNodesMax),
		f("revocations | %s in each cell", count(wire.RevocationsMax)),
		f("cells.md) | %d |", wire.CellsMax),
		f("another cell | %s without its items", size(wire.ParcelBytesMax)),
	)
	rig.PageStates(t, pages+"http.md",
		f("| body | %s |", size(wire.ValueBytesMax)),
		f("to the node | %s |", size(record.MessageBytesMax)),
		f("| %s, and %s from one address", count(rpcnet.ConnsMaxDefault), count(rpcnet.ConnsPerIPMaxDefault)),
	)
}
