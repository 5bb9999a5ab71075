package store

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func opening(to string, token string) *wire.Message {
	return &wire.Message{To: to, Method: "m", Open: &wire.MessageOpen{TtlUs: 60 * second, Token: token}}
}

// sendFromB commits messages of a session in the cell b, and returns the batch for the first cell.
func (c *trio) sendFromB(from string, sends ...*wire.Message) *wire.DeliverMessages {
	b := c.cells[1]
	r := b.Row(from)
	c.must(1, &wire.Write{Session: from, Epoch: r.Epoch, Owner: r.Owner, Origin: fromHook(), Seen: r.Change, Sends: sends})
	c.must(1, &wire.DispatchMessages{Number: b.Cells().Link(0).GetSent() + 1, Inboxes: []string{sends[0].To}})
	return b.Cells().PendingBatch(0)
}

// newTrioWithoutReceiver returns a sender in the cell b, and an id of the first cell whose session has just been closed.
func newTrioWithoutReceiver(t *testing.T) (c *trio, from, to string) {
	c, to, from = newSplitTrio(t)
	c.apply(1, &wire.Assign{Session: from, Replaces: c.cells[1].Row(from).Epoch, Owner: c.worker(1)})
	r := c.cells[0].Row(to)
	c.must(0, &wire.CloseSession{Session: to, Epoch: r.Epoch, Owner: r.Owner})
	c.exchange()
	return c, from, to
}

// The new session has a later slot version than the messages, because its id was in use (C11).
func TestMessageOpensItsReceiverInAnotherCell(t *testing.T) {
	c, from, to := newTrioWithoutReceiver(t)
	batch := c.sendFromB(
		from,
		&wire.Message{To: to, Method: "early"},
		opening(to, ""),
		&wire.Message{To: to, Method: "later"},
		opening(to, ""),
	)
	c.must(0, batch)
	life := c.cells[0].Row(to).Life()
	c.deliver(batch) // again
	first := c.cells[0]
	if first.Row(to).Life() != life || len(first.Inbox(to, 0, -1)) != 3 || len(first.SessionsToWake(first.TimeUS(), 2)) != 1 {
		t.Errorf("the receiver is %v, with the inbox %v", first.Row(to), first.Inbox(to, 0, -1))
	}
	if returned := c.cells[1].Inbox(from, 0, -1); len(returned) != 1 || returned[0].Method != "early" {
		t.Errorf("these messages have returned: %v", returned)
	}
}

func TestMessageBeyondAQuotaReturnsFromAnotherCell(t *testing.T) {
	c, from, to := newTrioWithoutReceiver(t)
	c.must(
		0,
		&wire.CreateAPIToken{
			Token: &wire.APIToken{
				Name:  "app",
				Hash:  wire.HashAPIToken("app"),
				Role:  wire.TokenRole_TOKEN_ROLE_APP,
				Quota: &wire.Quota{Bytes: 1},
			},
		},
	)
	c.deliver(c.sendFromB(from, opening(to, "app")))
	returned := c.cells[1].Inbox(from, 0, -1)
	if c.cells[0].HasSession(to) || len(returned) != 1 || returned[0].Failure != wire.Code_QUOTA_EXCEEDED {
		t.Errorf("these messages have returned: %v", returned)
	}
}

func TestPushWithoutItsRecipientIsRefused(t *testing.T) {
	if code := checkWrite(&wire.Write{Pushes: [][]byte{nil, nil}, Recipients: []string{"ada"}}); code != wire.Code_BAD_REQUEST {
		t.Errorf("got %v", code)
	}
}

func openingFor(to, identity string) *wire.Message {
	m := opening(to, "")
	m.Open.Identity = identity
	return m
}

// P7: whoever has taken an id does not get the messages that are meant for another user.
func TestMessageForAnotherOpenerReturns(t *testing.T) {
	h := newRoom(t)
	h.ok(as("eve", 0, h.openCmd("cart", "w1")))
	for _, m := range []*wire.Message{openingFor("cart", "bob"), openingFor("cart", "eve"), opening("cart", "")} {
		h.ok(h.sendBy("ada", m))
	}
	returned := h.s.Inbox("s", 0, -1)
	if len(h.s.Inbox("cart", 0, -1)) != 2 || len(returned) != 1 || returned[0].Failure != wire.Code_SESSION_EXISTS {
		t.Errorf("these messages have returned: %v", returned)
	}
}

func TestMessageForAnotherOpenerReturnsFromAnotherCell(t *testing.T) {
	c, from, to := newTrioWithoutReceiver(t)
	c.deliver(c.sendFromB(from, openingFor(to, "eve"), openingFor(to, "bob")))
	returned := c.cells[1].Inbox(from, 0, -1)
	if len(c.cells[0].Inbox(to, 0, -1)) != 1 || len(returned) != 1 || returned[0].Failure != wire.Code_SESSION_EXISTS {
		t.Errorf("these messages have returned: %v", returned)
	}
}
