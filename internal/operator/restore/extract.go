// Package restore takes sessions out of a backup, and restores them into a running cluster or exports them as JSON. It
// runs in the operator's command, so no node sees a backup's private key.
//
// It decides no rule of a restore: store/restore.go does.
package restore

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"filippo.io/age"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/store/state"
)

// pageBytes bounds the charge of a page that has more than one value. A page delays the writes that share its log entry.
const pageBytes = 64 << 10

// Extract holds some sessions of a backup. Their content is in an unlinked temporary file, encrypted with a key that
// only this process has. It is safe for concurrent use.
type Extract struct {
	Sessions []*Session // sorted by id

	file        *os.File
	pages       io.ReaderAt
	revocations map[string][]savedRevocation // by session
}

// Session describes a session of an Extract.
type Session struct {
	admin.RestoreRequest // with the id, the sizes and the options
	Keys, Items, Timers  int

	departed     bool
	saved        *savedTime
	offset, size int64 // of its pages. Their timers have a DueUs in the backup's log time
}

type savedRevocation struct {
	*wire.Revocation
	saved *savedTime
}

// savedTime is the moment at which one file of a backup was written.
type savedTime state.SnapshotTime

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

func collect(match func(id string) bool, read func(*collector) error) (*Extract, error) {
	f, err := os.CreateTemp("", "baton-sessions-*")
	if err != nil {
		return nil, errTemporaryFile(err)
	}
	_ = os.Remove(f.Name()) // if it stays, nobody has its key
	x := &Extract{file: f, revocations: map[string][]savedRevocation{}}
	if err := x.fill(match, read); err != nil {
		x.Close()
		return nil, err
	}
	return x, nil
}

func errTemporaryFile(err error) error {
	return fmt.Errorf("%w; set TMPDIR to a directory with room for the selected sessions", err)
}

// Close frees the temporary file.
func (x *Extract) Close() { _ = x.file.Close() }

func (x *Extract) fill(match func(id string) bool, read func(*collector) error) error {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return err
	}
	c := &collector{match: match, sessions: map[string]*Session{}, revocations: x.revocations}
	if err := (backup.PublicKeys{key.Recipient()}).Encrypt(x.file, func(w io.Writer) error {
		c.out = w
		return read(c)
	}); err != nil {
		return err
	}
	x.Sessions = slices.SortedFunc(maps.Values(c.sessions), func(a, b *Session) int { return cmp.Compare(a.ID, b.ID) })
	size, err := x.file.Seek(0, io.SeekEnd)
	if err == nil {
		x.pages, _, err = age.DecryptReaderAt(x.file, size, key)
	}
	return err
}

// eachPage calls visit with the pages of a session, and returns its first error.
func (x *Extract) eachPage(s *Session, visit func(*wire.RestorePage) error) error {
	for r := bufio.NewReader(io.NewSectionReader(x.pages, s.offset, s.size)); ; {
		page := &wire.RestorePage{}
		err := protodelim.UnmarshalFrom(r, page)
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = visit(page)
		}
		if err != nil {
			return err
		}
	}
}

// collector cuts the matching sessions into pages. It implements state.SessionVisitor.
type collector struct {
	match       func(id string) bool
	sessions    map[string]*Session
	revocations map[string][]savedRevocation
	files       backup.Set
	out         io.Writer
	written     int64
	err         error // the first

	saved       *savedTime         // of the present file; set at its end
	current     *Session           // or nil
	collections []*wire.Collection // of current, from the present one on. Count is the number of items yet to come
	page        *wire.RestorePage  // or nil
	charge      int                // of page
}

func (c *collector) readFile(file backup.Info, r io.Reader) error {
	c.files, c.saved = append(c.files, file), &savedTime{}
	err := fsm.ReadRecords(r, func(next func() (*wire.SnapshotRecord, error)) error {
		at, err := state.ScanSessions(next, c)
		*c.saved = savedTime(at)
		return err
	})
	c.endSession()
	return cmp.Or(err, c.err)
}

func (c *collector) Session(s *state.Session, departed bool) bool {
	c.endSession()
	if other := c.sessions[s.ID]; !c.match(s.ID) || departed && other != nil && !other.departed {
		return false
	}
	c.current = &Session{departed: departed, saved: c.saved, offset: c.written, RestoreRequest: admin.RestoreRequest{
		ID: s.ID, Bytes: uint64(s.Bytes()), ItemBytes: uint64(s.ItemBytes()), TTLUS: s.TTLUS, Shared: s.Shared, Disposable: s.Disposable,
		Identity: s.Identity, Address: slices.Clone(s.Address), TokenName: s.Token, StateVersion: s.StateVersion,
	}}
	c.sessions[s.ID], c.collections = c.current, s.Collections()
	return true
}

func (c *collector) endSession() {
	if c.current != nil {
		c.skipTo("")
		c.flush()
		c.current.size, c.current = c.written-c.current.offset, nil
	}
}

func (c *collector) Key(key string, value []byte) {
	c.reserve(state.EntryBytes(key, value))
	c.page.Keys = append(c.page.Keys, &wire.Change{Key: key, Value: value})
	c.current.Keys++
}

func (c *collector) Timer(t *wire.Timer) {
	change := &wire.TimerChange{Id: t.GetId(), DueUs: t.GetDueUs(), Payload: t.GetPayload(), State: t.GetState()}
	if t.GetAttempt() != nil { // the attempt belongs to the former life, so the next one is due
		change.DueUs = 0
	}
	c.reserve(proto.Size(change))
	c.page.Timers = append(c.page.Timers, change)
	if t.GetId().IsWork() {
		c.current.Timers++
	}
}

func (c *collector) Item(collection, key string, value []byte) {
	c.skipTo(collection)
	if len(c.collections) == 0 {
		c.failIncomplete(collection)
		return
	}
	l := c.collections[0]
	c.reserve(state.EntryBytes(key, value))
	if c.page.Collection == nil {
		c.page.Collection = &wire.CollectionChange{Name: l.Name, List: l.List}
	}
	change := c.page.Collection
	change.Items = append(change.Items, &wire.ItemChange{Key: key, Value: value})
	if l.List {
		change.Last = wire.ListNumber(key)
	}
	l.Count--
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
	if id := v.GetSession(); id != "" && c.match(id) {
		c.revocations[id] = append(c.revocations[id], savedRevocation{v, c.saved})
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
		n, err := protodelim.MarshalTo(c.out, c.page)
		c.written += int64(n)
		if err != nil {
			c.err = errTemporaryFile(err)
		}
	}
	c.page, c.charge = nil, 0
}
