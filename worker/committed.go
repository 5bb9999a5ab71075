package worker

import (
	"cmp"
	"iter"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// committed holds the committed parts of a session that an activation always has in memory for handlers. Keys and items
// are read through the type contents instead. Queries share the slices and pointers, so a change replaces them and
// never modifies them.
type committed struct {
	bytes       int                // total size of keys and timers
	timers      []*wire.Timer      // in no order
	members     []*wire.Member     // the members whose joins are recorded, sorted by id
	collections []*wire.Collection // names and sizes, without items; sorted by name
	expulsions  *wire.Expulsions   // the users whose access handlers have revoked
	isNew       bool               // the session's type has yet to create the session
	attributes  wire.Attributes
}

func (c *committed) Bytes() int                              { return c.bytes }
func (c *committed) IsNew() bool                             { return c.isNew }
func (c *committed) Attributes() wire.Attributes             { return c.attributes }
func (c *committed) Collections() []*wire.Collection         { return c.collections }
func (c *committed) Expulsions() *wire.Expulsions            { return c.expulsions }
func (c *committed) Timers() iter.Seq[*wire.Timer]           { return slices.Values(c.timers) }
func (c *committed) RecordedMembers() iter.Seq[*wire.Member] { return slices.Values(c.members) }

func (c *committed) Timer(id *wire.TimerID) *wire.Timer {
	if i := c.indexOfTimer(id); i >= 0 {
		return c.timers[i]
	}
	return nil
}

func (c *committed) indexOfTimer(id *wire.TimerID) int {
	return slices.IndexFunc(c.timers, func(t *wire.Timer) bool { return t.GetId().Equal(id) })
}

// applyTimerChanges applies the timer changes of a committed Write, as the store does.
func (c *committed) applyTimerChanges(w *wire.Write, res *wire.Result) {
	before := *c
	c.timers = slices.Clone(c.timers)
	if ran := w.GetTimer(); ran != nil {
		c.dropTimer(ran.GetId())
	}
	for _, change := range w.GetTimers() {
		c.dropTimer(change.GetId())
		if t := state.TimerAfter(change, before.Timer(change.GetId()), res.GetTimeUs(), res.GetPosition()); t != nil {
			c.timers = append(c.timers, t)
		}
	}
}

func (c *committed) dropTimer(id *wire.TimerID) {
	if i := c.indexOfTimer(id); i >= 0 {
		c.timers = slices.Delete(c.timers, i, i+1)
	}
}

func (c *committed) findMember(id string) (int, bool) {
	return slices.BinarySearchFunc(c.members, id, func(m *wire.Member, id string) int { return cmp.Compare(m.GetId(), id) })
}

// applyMemberChanges applies the joins and leaves of a committed Write to the list of members, as the store does. The
// last argument is the Write's position in the log.
func (c *committed) applyMemberChanges(changes []*wire.MemberChange, position uint64) {
	if len(changes) > 0 {
		c.members = slices.Clone(c.members)
	}
	for _, change := range changes {
		i, found := c.findMember(change.GetMember().GetId())
		if found {
			c.members = slices.Delete(c.members, i, i+1)
		}
		if m := state.MemberAfter(change, position); m != nil {
			c.members = slices.Insert(c.members, i, m)
		}
	}
}

// version is an immutable copy of an activation's state, on which a query or a batch runs. It implements handler.State.
type version struct {
	committed
	contents
	attached []handler.Member
}

func (v *version) AttachedMembers() []handler.Member { return v.attached }

// versionWith returns a snapshot of the activation's state for handlers. The argument supplies the keys and items. The
// session's mutex is held.
func (a *activation) versionWith(c contents) version {
	return version{a.committed, c, a.cachedMembers()}
}
