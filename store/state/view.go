package state

import (
	"iter"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// View is the state after one entry. Unlike a Reader it may be used without a lock while later entries are applied, and
// it reads only sessions. It keeps the replaced rows of all sessions in memory, so do not hold it for long.
type View struct {
	tables *table.Reader
	index  uint64
}

// View returns the present state in constant time. The caller must close it.
func (r *Reader) View() View { return View{r.tables.View(), r.Index()} }

// Close frees the view. Call it once; the view and its sessions must not be read afterwards.
func (v View) Close() { v.tables.Close() }

// Audit reads all rows of the view; see table.Reader.Audit. It omits the keyspace.
func (v View) Audit(pace func(bytes int) error) error { return v.tables.Audit(pace) }

// Index returns the log index of the view's entry.
func (v View) Index() uint64 { return v.index }

// Session returns a session of the view, or nil.
func (v View) Session(id string) *SessionView {
	s := Sessions.Get(v.tables, SessionKey(table.NewKey(), id))
	if s == nil {
		return nil
	}
	return &SessionView{s, v.tables}
}

// SessionView reads the rows of one session in a View. It is safe for concurrent use. The header and the byte slices
// that it returns must not be modified.
type SessionView struct {
	*Session
	tables *table.Reader
}

// Get returns the value of a key, and whether there is one.
func (v *SessionView) Get(key string) ([]byte, bool) { return v.keys().Get(key) }

// Keys returns the keys at or after from, in order, with their values.
func (v *SessionView) Keys(from string) iter.Seq2[string, []byte] { return v.keys().Keys(from) }

func (v *SessionView) keys() storedEntries { return storedEntries{entries.In(&v.Rows), v.tables} }

// PushesAfter is like Reader.PushesAfter.
func (v *SessionView) PushesAfter(after uint64, maxBytes int) []*wire.Push {
	return v.Pushes.read(v.tables, after, maxBytes)
}

// Describe returns a partial row of the session.
func (v *SessionView) Describe() *wire.SessionRow { return describeHeader(v.tables, v.Session) }

// AddWork adds the session's replies, timers and members to a partial row. The row may be newer than the view by
// commands other than Write, Cancel and Ack.
func (v *SessionView) AddWork(row *wire.SessionRow) { addWork(v.tables, v.Session, row) }
