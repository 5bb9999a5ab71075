package backend

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/api"
)

// A request of an import has at most importedLoginsMax logins, and more than importedBytesMax only if it has one login.
const (
	importedLoginsMax = 256
	importedBytesMax  = 256 << 10
	importTagBytes    = 16
)

// ImportedLogin is a live login of a site's former store.
type ImportedLogin struct {
	// CookieHash is the SHA-256 of the login's cookie.
	CookieHash [32]byte
	// User, Value, Fields, TTL and Deadline are as in [Save].
	User     string
	Value    []byte
	Fields   map[string][]byte
	TTL      time.Duration
	Deadline time.Time
	// TTLLeft is what remains of TTL, or 0 for all of it.
	TTLLeft time.Duration
	// Origin is optional, for an encoding that gives other bytes each time. It is data that differs whenever Value or Fields
	// have another meaning. An import then compares it in place of their bytes.
	Origin []byte
	// Name is optional, and is only for [ImportOptions.OnRefusal].
	Name string
}

// ImportOptions configures [Logins.ImportWith].
type ImportOptions struct {
	// Live says that the former store still serves. The site then serves nothing from Baton until an import without Live has
	// succeeded, because it would undo the logouts in between.
	Live bool
	// Progress, if set, gets the number of logins so far, after each group.
	Progress func(count int)
	// OnRefusal, if set, gets each login that is too large or malformed. If it returns nil, the import goes on without that login.
	OnRefusal func(ImportedLogin, error) error
}

// Import is [Logins.ImportWith] without options.
func (l *Logins) Import(ctx context.Context, logins iter.Seq2[ImportedLogin, error]) (count int, _ error) {
	return l.ImportWith(ctx, logins, ImportOptions{})
}

// ImportWith stores the given logins for the site, and returns their number. Of those that an earlier import has stored, it sends
// only the ones that differ, and ends those that are not among the given ones. It stops at the first error, including one that
// the iterator yields. You can then repeat the import.
//
// Errors: [baton.CodeConditionFailed] once the site has served a save or a logout, [baton.CodeBadRequest] if there are
// no logins, and those of [Logins.Save].
func (l *Logins) ImportWith(ctx context.Context, logins iter.Seq2[ImportedLogin, error], o ImportOptions) (count int, _ error) {
	begun, err := l.send(ctx, "import", "", &requestJSON{})
	switch {
	case err != nil:
		return 0, err
	case o.Live && !begun.Confirms:
		return 0, api.Errorf(api.BadRequest, "a live import needs a cluster whose upgrade to 0.8 is finalized")
	}
	run := &importRun{ImportOptions: o, to: l, number: begun.Run, confirms: begun.Confirms}
	var group []ImportedLogin
	for login, err := range logins {
		if err != nil {
			return 0, err
		}
		login.detach()
		if group = append(group, login); len(group) == importedLoginsMax {
			if err := run.add(ctx, group); err != nil {
				return 0, err
			}
			group = group[:0]
		}
	}
	if err := run.add(ctx, group); err != nil {
		return 0, err
	}
	if run.count == 0 {
		return 0, api.Errorf(api.BadRequest, "the former store has no live logins: check its address and its prefix")
	}
	return run.count, run.finish(ctx)
}

// importRun is an import that has begun.
type importRun struct {
	ImportOptions
	to       *Logins
	number   uint64
	confirms bool // the cluster compares tags
	count    int
}

func (r *importRun) send(ctx context.Context, step requestJSON) (responseJSON, error) {
	step.Run, step.Live = r.number, r.Live
	return r.to.send(ctx, "import", "", &step)
}

// add confirms a group of logins, and stores those that differ.
func (r *importRun) add(ctx context.Context, group []ImportedLogin) error {
	r.count += len(group)
	if r.confirms && len(group) > 0 {
		var step requestJSON
		for _, l := range group {
			step.Confirm = append(step.Confirm, r.describe(&l))
		}
		resp, err := r.send(ctx, step)
		if err != nil {
			return err
		}
		var differing []ImportedLogin
		for _, i := range resp.Send {
			if i < 0 || i >= len(group) {
				return api.Errorf(api.BadPayload, "the response names a login that was not to be confirmed")
			}
			differing = append(differing, group[i])
		}
		group = differing
	}
	err := r.store(ctx, group)
	if err == nil && r.Progress != nil {
		r.Progress(r.count)
	}
	return err
}

// store halves a list of logins that is too large or is refused, and so finds each login that is the cause.
func (r *importRun) store(ctx context.Context, logins []ImportedLogin) error {
	if len(logins) == 0 {
		return nil
	}
	step, bytes := requestJSON{}, 0
	for _, l := range logins {
		body := r.describe(&l)
		body.User, body.Value, body.Fields = l.User, l.Value, l.Fields
		step.Logins = append(step.Logins, body)
		bytes += l.size()
	}
	if len(logins) == 1 || bytes <= importedBytesMax {
		_, err := r.send(ctx, step)
		switch {
		case err == nil || !slices.Contains([]api.Code{api.BadRequest, api.RequestTooLarge}, api.CodeOf(err)):
			return err
		case len(logins) == 1 && r.OnRefusal == nil:
			return fmt.Errorf("cannot import a login of the user %.80q: %w", logins[0].User, err)
		case len(logins) == 1:
			r.count--
			return r.OnRefusal(logins[0], err)
		}
	}
	if err := r.store(ctx, logins[:len(logins)/2]); err != nil {
		return err
	}
	return r.store(ctx, logins[len(logins)/2:])
}

func (r *importRun) finish(ctx context.Context) error {
	for step := (requestJSON{Finish: true}); ; {
		page, err := r.send(ctx, step)
		if err != nil || page.Next == "" {
			return err
		}
		step.After = page.Next
	}
}

// describe returns what both a confirmation and a stored login have.
func (r *importRun) describe(l *ImportedLogin) *requestJSON {
	body := &requestJSON{
		CookieSHA256: l.CookieHash[:],
		TTLMS:        ttlToMS(l.TTL),
		TTLLeftMS:    ttlToMS(l.TTLLeft),
		DeadlineMS:   deadlineToMS(l.Deadline),
	}
	if r.confirms {
		body.Tag = l.tag()
	}
	return body
}

// detach copies the login's data, whose memory the iterator may use again.
func (l *ImportedLogin) detach() {
	l.Value, l.Origin, l.Fields = slices.Clone(l.Value), slices.Clone(l.Origin), maps.Clone(l.Fields)
	for name, value := range l.Fields {
		l.Fields[name] = slices.Clone(value)
	}
}

func (l *ImportedLogin) tag() []byte {
	h := sha256.New()
	add := func(part []byte) {
		h.Write(binary.AppendUvarint(nil, uint64(len(part))))
		h.Write(part)
	}
	addData := func(data []byte) {
		if l.Origin != nil {
			data = nil
		}
		add(data)
	}
	add([]byte(l.User))
	add(l.Origin)
	addData(l.Value)
	for _, name := range slices.Sorted(maps.Keys(l.Fields)) {
		add([]byte(name))
		addData(l.Fields[name])
	}
	return h.Sum(nil)[:importTagBytes]
}

func (l *ImportedLogin) size() int {
	n := len(l.User) + len(l.Value)
	for name, value := range l.Fields {
		n += len(name) + len(value)
	}
	return n
}
