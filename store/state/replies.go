package state

import (
	"iter"
	"math"
	"slices"
	"sort"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Size counts replies, pushes or messages, and the bytes of their contents.
type Size struct{ Count, Bytes int }

// Plus returns the sum of two sizes.
func (q Size) Plus(o Size) Size { return Size{q.Count + o.Count, q.Bytes + o.Bytes} }

// Minus returns the difference of two sizes.
func (q Size) Minus(o Size) Size { return Size{q.Count - o.Count, q.Bytes - o.Bytes} }

// Exceeds reports whether the size is above either limit.
func (q Size) Exceeds(count, bytes int) bool { return q.Count > count || q.Bytes > bytes }

// size returns the bytes, with an overhead for each item.
func (q Size) size(overhead int) int { return q.Bytes + q.Count*overhead }

// Charge returns the bytes that replies of this size count against the disk budget.
func (q Size) Charge() int { return q.size(wire.EntryOverheadBytes) }

func (q *Size) code(c *table.Coder) {
	table.Number(c, &q.Count)
	table.Number(c, &q.Bytes)
}

// Window is the deduplication window of one client instance. Its replies are kept until the client acknowledges them, so
// that a retried request is answered without being applied again. Invariant: their seqs are in [Ack, Last], and
// include Last if there are any.
type Window struct {
	Client   string
	Identity string
	Tab      string // the public id of the browser tab or client; see wire.TabID
	Last     uint64 // seq of the last applied call; for a node's calls, the highest
	Ack      uint64 // the client has received all replies below this seq
	PushAck  uint64 // the client has received the pushes up to this seq
	Attached uint64 // log position of the client's last Attach
	Replies  Size
	// Guest is set for a client that only sends requests, such as a web page. In a session that admits one client at a
	// time, a guest neither replaces the attached client nor is replaced. Pushes are not kept for a guest to
	// acknowledge.
	Guest bool
}

func (w *Window) code(c *table.Coder) {
	c.String(&w.Client)
	c.String(&w.Identity)
	c.String(&w.Tab)
	c.Uint(&w.Last)
	c.Uint(&w.Ack)
	c.Uint(&w.PushAck)
	c.Uint(&w.Attached)
	w.Replies.code(c)
	c.Bool(&w.Guest)
}

// Charge returns the bytes that the window counts against the disk budget, without its replies.
func (w *Window) Charge() int {
	return len(w.Client) + len(w.Identity) + len(w.Tab) + wire.EntryOverheadBytes
}

func (s *Session) findWindow(client string) (int, bool) {
	return sort.Find(len(s.Windows), func(i int) int { return strings.Compare(client, s.Windows[i].Client) })
}

// Window returns a client's window, or nil. The pointer is valid until a window is added or dropped.
func (s *Session) Window(client string) *Window {
	if i, ok := s.findWindow(client); ok {
		return &s.Windows[i]
	}
	return nil
}

// IsExclusive reports whether the window's client needs the session for itself, so that its Attach replaces another
// such client. That is so unless the session is shared or the client is a guest.
func (s *Session) IsExclusive(w *Window) bool { return !s.Shared && !w.Guest }

// HasAttachedReceiver reports whether a client is attached that must acknowledge the session's pushes, which is any
// client but a guest.
func (s *Session) HasAttachedReceiver() bool {
	return slices.ContainsFunc(s.Attachments, func(a Attachment) bool { return !s.Window(a.Client).Guest })
}

// AddWindow adds the window of a client that has none.
func (s *Session) AddWindow(client, identity string) {
	i, _ := s.findWindow(client)
	s.Windows = slices.Insert(s.Windows, i, Window{Client: client, Identity: identity})
}

// DropWindow removes a client's window with its replies. The client's next request then fails with CLIENT_GONE.
func (tx *Tx) DropWindow(s *Session, client string) {
	if i, ok := s.findWindow(client); ok {
		tx.DropReplies(s, &s.Windows[i], tx.repliesUpTo(s, &s.Windows[i], math.MaxUint64))
		s.Windows = slices.Delete(s.Windows, i, i+1)
	}
}

// A node that calls a session for its application has a window like a client, but is not attached. Its calls may be
// applied in any order, so the window keeps every reply that the node has not acknowledged. The window can be dropped
// once the node's incarnation has ended, because its calls are then refused.

// nodePrefix begins the name of a node's window. It is longer than a client instance's id, so the names cannot collide.
const nodePrefix = "calls of the node "

// NodeWindowName returns the name, in place of a client id, of the deduplication window for the calls that one
// incarnation of a node makes to a session.
func NodeWindowName(o *wire.Owner) string {
	return nodePrefix + o.GetWorker() + " " + strconv.FormatUint(o.GetIncarnation(), 10)
}

// IsOfNode reports whether the window deduplicates the calls of a node, not those of a client.
func (w *Window) IsOfNode() bool { return strings.HasPrefix(w.Client, nodePrefix) }

// IsWindowOfValidNode reports whether w is the window of a node whose incarnation is still valid.
func (r *Reader) IsWindowOfValidNode(w *Window) bool {
	name, ok := strings.CutPrefix(w.Client, nodePrefix)
	if !ok {
		return false
	}
	i := strings.LastIndexByte(name, ' ')
	incarnation, _ := strconv.ParseUint(name[i+1:], 10, 64)
	return r.IsValidCaller(Owner{name[:max(i, 0)], incarnation})
}

// Reply is the outcome of a request that its client has not acknowledged.
type Reply struct {
	Client  string
	Seq     uint64
	Code    wire.Code
	Message string
	Payload []byte
	Digest  uint64
	// MadeUS is the time of entries of a reply to a node. It is 0 for a client.
	MadeUS uint64
	// Replayed is set if the reply was copied from the idempotency record of an earlier call.
	Replayed bool
}

var replies = table.Declare(&table.Table[Reply]{
	ID: 21, Name: "replies", InSpace: true,
	Key: func(k table.Key, p *Reply) table.Key { return k.Text(p.Client).Uint(p.Seq) },
	Code: func(p *Reply, c *table.Coder) {
		if key, ok := c.Decoding(); ok {
			p.Client, key = key.CutText()
			p.Seq, _ = key.CutUint()
		}
		c.Uint(&p.Digest)
		c.Bytes(&p.Payload)
		codeErrorCode(c, &p.Code)
		c.String(&p.Message)
		c.Uint(&p.MadeUS)
		c.Bool(&p.Replayed)
	},
	Rebase: func(p *Reply, shift table.Shift) { p.MadeUS = shift.Apply(table.EntryTime, p.MadeUS) },
	Charge: func(p *Reply) int { return p.Size().Charge() },
})

// codeErrorCode encodes or decodes the error code of a reply. It accepts any number, even a negative one, because
// commands do not validate the codes in replies.
func codeErrorCode(c *table.Coder, code *wire.Code) {
	n := int64(*code)
	c.Int(&n)
	*code = wire.Code(n)
}

// Size returns what the reply counts against the limits of a window: a count of 1, and the bytes of its message and
// payload.
func (p *Reply) Size() Size { return Size{1, len(p.Message) + len(p.Payload)} }

// Proto converts the reply to its protobuf message.
func (p *Reply) Proto() *wire.Reply {
	return &wire.Reply{Seq: p.Seq, Code: p.Code, Message: p.Message, Payload: p.Payload, Replayed: p.Replayed}
}

func repliesOf(r table.Readable, s *Session, client string) iter.Seq[*Reply] {
	return replies.In(&s.Rows).Scan(r, table.Range{Prefix: table.NewKey().Text(client)})
}

// Reply returns the stored reply to the request with the given seq in the session's deduplication window w. It returns
// nil if the request was not applied, or its reply was acknowledged.
func (r *Reader) Reply(s *Session, w *Window, seq uint64) *Reply {
	if w.Replies.Count == 0 || seq > w.Last || seq < w.Ack {
		return nil
	}
	return replies.In(&s.Rows).Get(r, table.NewKey().Text(w.Client).Uint(seq))
}

// Replies is a selection of the stored replies of one deduplication window, with their total size. RepliesBelow makes
// it, and DropReplies deletes the replies.
type Replies struct {
	Size
	seqs []uint64
}

// RepliesBelow selects the stored replies in the window w whose seq is lower than ack. These are the replies that can
// be dropped when the client sends that acknowledgement.
func (r *Reader) RepliesBelow(s *Session, w *Window, ack uint64) Replies {
	switch {
	case w.Replies.Count == 0 || ack <= w.Ack:
		return Replies{}
	case w.Replies.Count == 1 && w.Last < ack: // the usual case of a caller that waits for each reply
		return Replies{w.Replies, []uint64{w.Last}}
	}
	return r.repliesUpTo(s, w, ack-1)
}

func (r *Reader) repliesUpTo(s *Session, w *Window, last uint64) (found Replies) {
	for p := range repliesOf(r, s, w.Client) {
		if p.Seq > last {
			break
		}
		found = Replies{found.Plus(p.Size()), append(found.seqs, p.Seq)}
	}
	return found
}

// DropReplies deletes the selected replies from the session's deduplication window w.
func (tx *Tx) DropReplies(s *Session, w *Window, dropped Replies) {
	for _, seq := range dropped.seqs {
		tx.buffers.reply = Reply{Client: w.Client, Seq: seq}
		replies.In(&s.Rows).Delete(tx, &tx.buffers.reply)
	}
	w.Replies = w.Replies.Minus(dropped.Size)
}

// AddReply stores the reply p in the session's deduplication window w, and raises w.Last to its seq. The window must
// have no reply with that seq yet.
func (tx *Tx) AddReply(s *Session, w *Window, p *Reply) {
	tx.buffers.reply = *p
	replies.In(&s.Rows).PutBlind(tx, &tx.buffers.reply, nil) // the key is new, because duplicates are not applied
	w.Last, w.Replies = max(w.Last, p.Seq), w.Replies.Plus(p.Size())
}
