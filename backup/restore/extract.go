// Package restore reads sessions from a backup or from JSON, and restores them into a running cluster or exports them as
// JSON. It runs in the operator's command, so no node sees a backup's private key. The package is not a stable API.
//
// It decides no rule of a restore: store/backup_restore.go does.
package restore

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// pageBytes bounds the charge of a page that has more than one value. A page delays the writes that share its log entry.
const pageBytes = 64 << 10

// Extract holds some sessions of a backup in a temporary file, so its memory does not grow with their number or size.
// It is safe for concurrent use.
type Extract struct {
	spool       *spool
	index       index
	saved       map[int]*savedTime           // by file
	revocations map[string][]savedRevocation // by session, or "" for all; at most wire.RevocationsMax of each cell
}

// IsLogin reports whether an id is that of a web server's login. Neither an import nor a restore of sessions brings one back.
func IsLogin(id string) bool { return api.IsLoginID(id) }

// Session describes a session of an Extract.
type Session struct {
	admin.RestoreRequest // with the id, the sizes and the options
	Keys, Items, Timers  int
	Line                 int // on which it begins in the input of ReadLines; otherwise 0

	saved *savedTime
	pages span // their timers have a DueUs in the backup's log time
}

type savedRevocation struct {
	*wire.Revocation
	saved *savedTime
}

// savedTime is the moment at which one file of a backup was written.
type savedTime struct{ state.SnapshotTime }

// logTimeAt returns the log time that the file's cluster would have at a later moment.
func (t *savedTime) logTimeAt(now time.Time) uint64 {
	if t.UnixUS == 0 {
		return t.LogUS
	}
	return t.LogUS + uint64(max(now.UnixMicro()-t.UnixUS, 0))
}

// until returns the microseconds from now to a log time of the file, or 0 if that time has passed.
func (t *savedTime) until(logUS uint64, now time.Time) uint64 {
	return state.TimeLeft(logUS, t.logTimeAt(now))
}

// Read reads a whole backup, and returns the sessions whose ids match. So damage anywhere in the backup is an error
// before any session is used: SNAPSHOT_BAD. The caller closes the result.
func Read(r io.Reader, keys []backup.PrivateKey, match func(id string) bool) (*Extract, error) {
	return collect(match, func(c *collector) error {
		if err := backup.Read(r, keys, c.readFile); err != nil || c.files.IsComplete() {
			return err
		}
		return wire.Errorf(wire.Code_SNAPSHOT_BAD, "the archive lacks a cell: use another backup, or the file of one cell")
	})
}

// ReadCells is Read for the plain backups of some cells, which feed passes to readCell one after the other.
func ReadCells(match func(id string) bool, feed func(readCell func(io.Reader) error) error) (*Extract, error) {
	return collect(match, func(c *collector) error {
		return feed(func(r io.Reader) error { return c.readFile(backup.Info{}, r) })
	})
}

// ReadReplaced returns the sessions that were replaced by the Restorer with the given Options.Tag, each in its last
// state. replay must replay the cells' logs, and pass each empty state to watch before that.
func ReadReplaced(tag []byte, replay func(watch func(*fsm.FSM)) error) (*Extract, error) {
	return collect(func(string) bool { return true }, func(c *collector) error {
		readReplaced := func(r *state.Reader, end *wire.EndRestore) {
			if bytes.HasPrefix(end.GetNonce(), tag) {
				c.readSession(r, end.GetSession())
			}
		}
		return replay(func(empty *fsm.FSM) { empty.Store().BeforeRestore = readReplaced })
	})
}

func collect(match func(id string) bool, read func(*collector) error) (*Extract, error) {
	file, err := newSpool()
	if err != nil {
		return nil, err
	}
	x := &Extract{spool: file, index: index{spool: file}, saved: map[int]*savedTime{}, revocations: map[string][]savedRevocation{}}
	c := &collector{match: match, into: x}
	err = read(c)
	x.index.flush()
	if err = cmp.Or(err, c.err, file.flush()); err != nil {
		x.Close()
		return nil, err
	}
	return x, nil
}

// Close frees the temporary file.
func (x *Extract) Close() { x.spool.close() }

// Sessions yields the sessions in the order of their ids. It ends after an error.
func (x *Extract) Sessions() iter.Seq2[*Session, error] {
	return func(yield func(*Session, error) bool) {
		for copies, err := range x.index.groups() {
			if err != nil {
				yield(nil, err)
				return
			}
			e := currentCopy(copies)
			if e == nil {
				continue
			}
			e.saved, e.pages = x.saved[e.File], e.Pages
			if !yield(&e.Session, nil) {
				return
			}
		}
	}
}

// First returns the session with the lowest id, or nil if there is no session.
func (x *Extract) First() (*Session, error) {
	for s, err := range x.Sessions() {
		return s, err
	}
	return nil, nil
}

// currentCopy chooses among the entries for one id, of which there are several during a handoff. Once the target has
// imported the session, only the target's copy counts. It returns nil if the session has ended there.
func currentCopy(copies []*indexEntry) *indexEntry {
	if i := slices.IndexFunc(copies, func(e *indexEntry) bool { return e.Kind == importMark }); i >= 0 {
		target := copies[i].File
		copies = slices.DeleteFunc(copies, func(e *indexEntry) bool { return e.File != target || e.Kind == importMark })
	}
	if len(copies) == 0 {
		return nil
	}
	return slices.MinFunc(copies, func(a, b *indexEntry) int { return cmp.Compare(a.Kind, b.Kind) })
}

// eachPage calls visit with the pages of a session, and returns its first error.
func (x *Extract) eachPage(s *Session, visit func(*wire.RestorePage) error) error {
	for r := x.spool.open(s.pages); r.hasNext(); {
		page := &wire.RestorePage{}
		record, err := r.next()
		if err == nil {
			err = proto.Unmarshal(record, page)
		}
		if err == nil {
			err = visit(page)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// listWaits returns the waits in which the tasks of a session are.
func (x *Extract) listWaits(s *Session) (waits []Wait, _ error) {
	errPastTimers := errors.New("the remaining pages have only items")
	err := x.eachPage(s, func(page *wire.RestorePage) error {
		for _, t := range page.GetTimers() {
			if key := t.GetState().GetWaiting(); key != "" {
				waits = append(waits, Wait{Task: t.GetId().GetName(), Key: t.GetId().GetKey(), Name: wire.StepName(key)})
			}
		}
		if page.GetCollection() != nil {
			return errPastTimers
		}
		return nil
	})
	if err == errPastTimers {
		err = nil
	}
	return waits, err
}

// collector cuts the matching sessions into pages. It implements state.SessionVisitor.
type collector struct {
	match func(id string) bool
	into  *Extract
	files backup.Set
	err   error // the first

	file        int                // the number of the present file
	saved       *savedTime         // of that file; set at its end
	current     *indexEntry        // or nil
	collections []*wire.Collection // of current, from the present one on. Count is the number of items yet to come
	page        *wire.RestorePage  // or nil
	charge      int                // of page
}

func (c *collector) beginFile(number int) {
	c.file = number
	c.saved = cmp.Or(c.into.saved[number], &savedTime{})
	c.into.saved[number] = c.saved
}

func (c *collector) readFile(file backup.Info, r io.Reader) error {
	c.beginFile(len(c.files))
	c.files = append(c.files, file)
	err := fsm.ReadRecords(r, func(next func() (*wire.SnapshotRecord, error)) (err error) {
		c.saved.SnapshotTime, err = state.ScanSessions(next, c)
		return err
	})
	c.endSession()
	return cmp.Or(err, c.err)
}

// readSession collects one session from the state of a cell.
func (c *collector) readSession(r *state.Reader, id string) {
	c.beginFile(int(r.Cells().ID()))
	c.saved.SnapshotTime = r.ScanSession(id, c)
	c.endSession()
}

func (c *collector) Session(s *state.Session, departed bool) bool {
	c.endSession()
	if !c.match(s.ID) {
		return false
	}
	c.current = &indexEntry{File: c.file, Pages: span{From: c.into.spool.size}}
	c.current.RestoreRequest = admin.RestoreRequest{
		ID: s.ID, Bytes: uint64(s.Bytes()), ItemBytes: uint64(s.ItemBytes()), TTLUS: s.TTLUS, Shared: s.Shared,
		Identity: s.Identity, Address: slices.Clone(s.Address), TokenName: s.Token, StateVersion: s.StateVersion, IsNew: s.IsNew,
		DeadlineUS: s.DeadlineUS,
	}
	if departed {
		c.current.Kind = departedCopy
	}
	c.collections = s.Collections()
	return true
}

func (c *collector) endSession() {
	if c.current != nil {
		c.skipTo("")
		c.flush()
		c.current.Pages.To = c.into.spool.size
		c.into.index.add(c.current)
		c.current = nil
	}
}

func (c *collector) Imported(id string) {
	c.endSession()
	if c.match(id) {
		mark := &indexEntry{Kind: importMark, File: c.file}
		mark.ID = id
		c.into.index.add(mark)
	}
}

func (c *collector) Key(key string, value []byte) {
	c.reserve(state.EntryBytes(key, value))
	c.page.Keys = append(c.page.Keys, &wire.Change{Key: key, Value: value})
	c.current.Keys++
}

func changeOf(t *wire.Timer) *wire.TimerChange {
	change := &wire.TimerChange{Id: t.GetId(), DueUs: t.GetDueUs(), Payload: t.GetPayload(), State: t.GetState(), User: t.GetUser()}
	if t.GetAttempt() != nil { // the attempt belongs to the former life, so the next one is due
		change.DueUs = 0
	}
	return change
}

func (c *collector) Timer(t *wire.Timer) {
	change := changeOf(t)
	c.reserve(proto.Size(change))
	c.page.Timers = append(c.page.Timers, change)
	if t.GetId().IsWork() {
		c.current.Timers++
	}
}

func (c *collector) Listing(l *wire.Listing) {
	c.reserve(state.ListingBytes(l))
	c.page.Listing = l
}

func (c *collector) Item(collection, key string, value []byte) {
	c.skipTo(collection)
	if len(c.collections) == 0 {
		c.failIncomplete(collection)
		return
	}
	c.collections[0].Count--
	c.addItem(collection, c.collections[0].List, key, value)
}

// addItem adds an item to the page, which must have no other collection.
func (c *collector) addItem(collection string, isList bool, key string, value []byte) {
	c.reserve(state.EntryBytes(key, value))
	if c.page.Collection == nil {
		c.page.Collection = &wire.CollectionChange{Name: collection, List: isList}
	}
	change := c.page.Collection
	change.Items = append(change.Items, &wire.ItemChange{Key: key, Value: value})
	if isList {
		change.Last = wire.ListNumber(key)
	}
	c.current.Items++
}

// skipTo ends the collections before the one with a name.
func (c *collector) skipTo(name string) {
	for ; len(c.collections) > 0 && c.collections[0].Name != name; c.collections = c.collections[1:] {
		l := c.collections[0]
		if l.Count != 0 {
			c.failIncomplete(l.Name)
		}
		if c.page.GetCollection() == nil { // an empty list keeps its numbering
			c.reserve(0)
			c.page.Collection = &wire.CollectionChange{Name: l.Name, List: l.List, Last: l.Last}
		}
		c.flush()
	}
}

func (c *collector) failIncomplete(collection string) {
	c.err = cmp.Or[error](
		c.err,
		wire.Errorf(wire.Code_SNAPSHOT_BAD, "collection %q of session %q is damaged: use another backup", collection, c.current.ID),
	)
}

func (c *collector) Revocation(v *wire.Revocation) {
	if id := v.GetSession(); id == "" || c.match(id) {
		c.into.revocations[id] = append(c.into.revocations[id], savedRevocation{v, c.saved})
	}
}

// reserve makes space in c.page.
func (c *collector) reserve(charge int) {
	if c.charge+charge > pageBytes {
		c.flush()
	}
	c.charge += charge
	if c.page == nil {
		c.page = &wire.RestorePage{}
	}
}

func (c *collector) flush() {
	if c.page != nil && c.err == nil {
		var record []byte
		record, c.err = proto.Marshal(c.page)
		c.into.spool.append(record)
	}
	c.page, c.charge = nil, 0
}
