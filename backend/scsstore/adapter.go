package scsstore

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/backend"
)

var errNoMiddleware = errors.New(
	"scsstore: wrap your handler in the LoadAndSave of the store, not in that of scs, and pass on the request's context",
)

// request is the store's state in a request's context.
type request struct {
	mu     sync.Mutex
	login  login
	values map[string]any // the decoded form of login.known.Keys
	// isHandling is set from the load of the login until the response begins.
	isLoaded, isHandling bool
	// isDeleted is set if scs has deleted the login during that time. It does so both for a logout and for a new token, so the
	// store acts only when the response begins.
	isDeleted bool
	hasEnded  bool        // the last commit has met errNoCookie
	hasFailed atomic.Bool // the last commit has failed
}

type requestKey struct{ store *Store }

// withRequest calls use with the locked state of the request whose context is ctx.
func (s *Store) withRequest(ctx context.Context, use func(*request) error) error {
	r, ok := ctx.Value(requestKey{s}).(*request)
	if !ok {
		return errNoMiddleware
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return use(r)
}

// currentID returns the id of the request's login, or "" if there is none or it is known to have ended.
func (s *Store) currentID(ctx context.Context) (id string) {
	_ = s.withRequest(ctx, func(r *request) error { // other contexts have no login
		if !r.hasEnded {
			id = r.login.id
		}
		return nil
	})
	return id
}

// adapter implements scs.CtxStore.
type adapter struct{ *Store }

func (a adapter) FindCtx(ctx context.Context, token string) (data []byte, found bool, _ error) {
	err := a.withRequest(ctx, func(r *request) error {
		id, codec := a.idOf(token), a.manager.Codec
		contents, err := a.cfg.Client.Session(id).GetAll(ctx)
		isSealed := contents.User == id
		if err != nil || isSealed || contents.Deadline.Before(time.Now()) { // just after an outage, the cluster's clock is behind
			return ignoreGone(err)
		}
		values, err := decodeFields(codec, contents.Keys)
		if err != nil {
			return err
		}
		if !r.isLoaded { // otherwise MergeSession reads another login
			r.login.id, r.login.known, r.values = id, contents, values
		}
		data, err = codec.Encode(contents.Deadline, values)
		found = err == nil
		return err
	})
	return data, found, err
}

func (a adapter) CommitCtx(ctx context.Context, token string, data []byte, _ time.Time) error {
	deadline, values, err := a.manager.Codec.Decode(data)
	if err != nil {
		return err
	}
	next := backend.Contents{User: a.cfg.User(values), TTL: baton.TTLNever, Deadline: time.UnixMicro(max(deadline.UnixMicro(), 1))}
	if idle := a.manager.IdleTimeout; idle > 0 {
		next.TTL = min(max(idle, time.Second), baton.TTLNever).Truncate(time.Microsecond)
	}
	return a.withRequest(ctx, func(r *request) (err error) {
		if next.Keys, err = encodeFields(a.manager.Codec, values, r.values, r.login.known.Keys); err != nil {
			return err
		}
		r.isDeleted = false
		if err = r.login.save(ctx, a.idOf(token), next); err == nil {
			r.values = values
		}
		if r.hasEnded = errors.Is(err, errNoCookie); r.hasEnded {
			err = nil
		}
		r.hasFailed.Store(err != nil)
		return err
	})
}

func (a adapter) DeleteCtx(ctx context.Context, token string) error {
	return a.withRequest(ctx, func(r *request) error {
		switch id := a.idOf(token); {
		case token == "":
		case id == r.login.id && r.isHandling:
			r.isDeleted = true
		default:
			return r.login.end(ctx, id)
		}
		return nil
	})
}

// scs requires these methods too, but calls only those above.

func (adapter) Find(string) ([]byte, bool, error)      { return nil, false, errNoMiddleware }
func (adapter) Commit(string, []byte, time.Time) error { return errNoMiddleware }
func (adapter) Delete(string) error                    { return errNoMiddleware }
