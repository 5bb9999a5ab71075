package scsstore

import (
	"bufio"
	"context"
	"maps"
	"net"
	"net/http"
	"time"

	"github.com/alexedwards/scs/v2"
)

// LoadAndSave replaces the middleware of the same name in scs. It stores a request's changes, a new token or a logout just
// before the response begins. If that fails, the manager's ErrorFunc responds, and what the handler writes is dropped.
//
// As in scs, a change after that moment is stored only if the handler calls Commit.
func (s *Store) LoadAndSave(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Context().Value(requestKey{s}) != nil {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Add("Vary", "Cookie")
		token := ""
		if cookie, err := r.Cookie(s.manager.Cookie.Name); err == nil {
			token = cookie.Value
		}
		state := &request{login: login{client: s.cfg.Client}}
		ctx, err := s.manager.Load(context.WithValue(r.Context(), requestKey{s}, state), token)
		if err != nil {
			s.manager.ErrorFunc(w, r, err)
			return
		}
		state.isLoaded, state.isHandling = true, true
		out := &response{ResponseWriter: w, store: s, state: state, request: r.WithContext(ctx), outerHeader: w.Header().Clone()}
		defer s.finishDeletion(ctx) // if the handler panics
		next.ServeHTTP(out, out.request)
		_ = out.begin() // ErrorFunc has had the error
	})
}

// save stores what a request has done to its login, and sets the cookie.
func (s *Store) save(ctx context.Context, w http.ResponseWriter) error {
	status := s.manager.Status(ctx)
	if status == scs.Modified {
		token, expiry, err := s.manager.Commit(ctx)
		if err != nil {
			return err
		}
		if s.currentID(ctx) != "" {
			s.manager.WriteSessionCookie(ctx, w, token, expiry)
		}
	}
	err := s.finishDeletion(ctx)
	if err == nil && status == scs.Destroyed {
		s.manager.WriteSessionCookie(ctx, w, "", time.Time{})
	}
	return err
}

// finishDeletion ends a login that scs has deleted and has not stored under a new token.
func (s *Store) finishDeletion(ctx context.Context) error {
	return s.withRequest(ctx, func(r *request) error {
		r.isHandling = false
		if !r.isDeleted {
			return nil
		}
		r.isDeleted = false
		return r.login.end(ctx, r.login.id)
	})
}

// response saves the login before its first byte.
type response struct {
	http.ResponseWriter
	store       *Store
	state       *request
	request     *http.Request
	outerHeader http.Header // without what the handler has set
	hasBegun    bool
	err         error // of the save
}

func (w *response) begin() error {
	if w.hasBegun {
		return w.err
	}
	w.hasBegun = true
	if w.err = w.store.save(w.request.Context(), w.ResponseWriter); w.err != nil {
		clear(w.Header())
		maps.Copy(w.Header(), w.outerHeader)
		w.store.manager.ErrorFunc(w.ResponseWriter, w.request, w.err)
	}
	return w.err
}

func (w *response) WriteHeader(status int) {
	if status >= http.StatusBadRequest && w.state.hasFailed.Load() { // the handler reports the failure of its own Commit
		w.hasBegun = true
	}
	isInterim := status < http.StatusOK && status != http.StatusSwitchingProtocols
	if isInterim || w.begin() == nil {
		w.ResponseWriter.WriteHeader(status)
	}
}

func (w *response) Write(b []byte) (int, error) {
	if err := w.begin(); err != nil {
		return 0, err
	}
	return w.ResponseWriter.Write(b)
}

// FlushError, Hijack and Unwrap serve http.ResponseController.
func (w *response) FlushError() error {
	if err := w.begin(); err != nil {
		return err
	}
	return http.NewResponseController(w.ResponseWriter).Flush()
}

func (w *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	if err := w.begin(); err != nil {
		return nil, nil, err
	}
	return http.NewResponseController(w.ResponseWriter).Hijack()
}

func (w *response) Unwrap() http.ResponseWriter { return w.ResponseWriter }
