package scsstore

import (
	"bufio"
	"context"
	"maps"
	"net"
	"net/http"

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
		state := &request{phase: handling}
		ctx, err := s.load(r.Context(), state, token)
		if err != nil {
			s.manager.ErrorFunc(w, r, err)
			return
		}
		out := &response{ResponseWriter: w, store: s, state: state, request: r.WithContext(ctx), outerHeader: w.Header().Clone()}
		defer s.finishDeletion(ctx) // if the handler panics, or deletes the login after the response has begun
		next.ServeHTTP(out, out.request)
		_ = out.begin() // ErrorFunc has had the error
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
	if w.err = w.save(w.request.Context()); w.err != nil {
		clear(w.Header())
		maps.Copy(w.Header(), w.outerHeader)
		w.store.manager.ErrorFunc(w.ResponseWriter, w.request, w.err)
	}
	return w.err
}

// save stores what a request has done to its login, and sets the cookie. It never repeats a cookie that is dead.
func (w *response) save(ctx context.Context) error {
	w.setPhase(responding)
	defer w.setPhase(unattended)
	status := w.store.manager.Status(ctx)
	if status == scs.Unmodified {
		return nil
	}
	token, expiry, err := w.store.Commit(ctx)
	if err == nil && (token != "" || status == scs.Destroyed) {
		w.store.manager.WriteSessionCookie(ctx, w.ResponseWriter, token, expiry)
	}
	return err
}

func (w *response) setPhase(p phase) {
	w.state.mu.Lock()
	defer w.state.mu.Unlock()
	w.state.phase = p
}

func (w *response) WriteHeader(status int) {
	if status >= http.StatusBadRequest && w.state.hasFailed.Load() && !w.isLogout() { // the handler reports the failure of its own Commit
		w.hasBegun = true
	}
	isInterim := status < http.StatusOK && status != http.StatusSwitchingProtocols
	if isInterim || w.begin() == nil {
		w.ResponseWriter.WriteHeader(status)
	}
}

// isLogout reports whether the request has removed the user whom it has loaded.
func (w *response) isLogout() bool {
	user := w.store.cfg.User(w.store.valuesOf(w.request.Context()))
	w.state.mu.Lock()
	defer w.state.mu.Unlock()
	return w.state.user != "" && user == ""
}

func (w *response) Write(b []byte) (int, error) {
	if err := w.begin(); err != nil {
		return 0, err
	}
	return w.ResponseWriter.Write(b)
}

func (w *response) Flush() { _ = w.FlushError() } // http.Flusher reports no error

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
