package httpapi

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/internal/wire/record"
	"github.com/baton-cluster/baton/worker/admission"
)

// socketRequest is a record that a back end has sent.
type socketRequest struct {
	request
	id     uint32
	verb   string
	target string // the path and the query string
	// traceparent and contentType are headers, like request.key.
	traceparent, contentType string
	body                     []byte
	arrived                  time.Time
}

// parseRecord reports whether a socket carries the request. The result shares the record's body.
func parseRecord(r record.Record) (q *socketRequest, ok bool) {
	q = &socketRequest{id: r.ID, body: r.Body}
	q.timeout = min(time.Duration(r.Number)*time.Millisecond, timeoutMax)
	line, lines, _ := strings.Cut(string(r.Head), "\n")
	q.verb, q.target, _ = strings.Cut(line, " ")
	for line := range strings.SplitSeq(lines, "\n") {
		switch name, value, _ := strings.Cut(line, ":"); name {
		case "Idempotency-Key":
			q.key = value
		case "Traceparent":
			q.traceparent = value
		case "Content-Type":
			q.contentType = value
		}
	}
	path, _, _ := strings.Cut(q.target, "?")
	return q, len(r.Body) <= record.BodyBytesMax && q.parsePath(q.verb, path) == nil && (q.isQuick() || q.runsHandler())
}

// isQuick reports whether a request is for one login, or for the keys of a session. Such a request normally takes one commit at
// most, so a second of silence is a reason to repeat it.
func (q *request) isQuick() bool {
	switch {
	case q.site != "":
		return slices.Contains([]string{labelLoad, labelProlong, labelSave, labelEnd}, q.route.label)
	case q.route.label == labelCall, q.route.label == labelQuery:
		return kv.IsRead(q.name) || kv.IsWrite(q.name)
	}
	return strings.HasPrefix(q.route.path, "/keys") || q.route.label == labelClose
}

// serveMessage answers the reads that need no waiting, and starts goroutines for all other requests. So no request
// waits for a commit that it does not share.
func (s *socket) serveMessage(records []record.Record) {
	defer s.awaitSpace()
	records = slices.DeleteFunc(records, func(r record.Record) bool {
		if len(r.Head) == 0 {
			s.cancelCall(r.ID)
		}
		return len(r.Head) == 0
	})
	isOpen := s.begin()
	if isOpen {
		defer s.finish()
		defer s.flush()
	}
	shortcut, isRevoked := s.beginShortcut()
	if isOpen && isRevoked { // the requests that were admitted before still get their responses
		s.refuseRequests()
		s.api.socketJobs.Go(s.drain)
	}
	if !isOpen || isRevoked {
		for _, r := range records {
			s.queue(useHTTP(r.ID))
		}
		return
	}
	now := time.Now()
	for _, r := range records {
		q, ok := parseRecord(r)
		q.arrived = now
		switch {
		case !ok:
			s.queue(useHTTP(r.ID))
		case !q.isQuick():
			s.startCall(q)
		case !shortcut.take(q):
			s.start(q)
		}
	}
	shortcut.finish()
}

// start serves a request on a goroutine, as if it had come by HTTP.
func (s *socket) start(q *socketRequest) {
	q.body = bytes.Clone(q.body)
	if !s.spawn(admission.Usage{Count: 1, Bytes: len(q.target) + len(q.body)}, func() { s.send(s.serve(s.ctx, q)) }) {
		s.queue(useHTTP(q.id))
	}
}

func (s *socket) serve(ctx context.Context, q *socketRequest) record.Record {
	u, err := url.ParseRequestURI(q.target)
	if err != nil {
		return useHTTP(q.id)
	}
	leftMS := max(q.timeout.Milliseconds()-time.Since(q.arrived).Milliseconds(), 1)
	h := http.Header{"Authorization": s.bearer, "Baton-Timeout-Ms": {strconv.FormatInt(leftMS, 10)}}
	for name, value := range map[string]string{"Idempotency-Key": q.key, "Traceparent": q.traceparent, "Content-Type": q.contentType} {
		if value != "" {
			h[name] = []string{value}
		}
	}
	r := http.Request{
		Method:        q.verb,
		URL:           u,
		Header:        h,
		Body:          io.NopCloser(bytes.NewReader(q.body)),
		ContentLength: int64(len(q.body)),
		RemoteAddr:    s.remote,
	}
	w := &recordWriter{header: http.Header{}}
	s.api.ServeHTTP(w, r.WithContext(ctx))
	return s.recordOf(q, w)
}

func (s *socket) recordOf(q *socketRequest, w *recordWriter) record.Record {
	return record.Record{ID: q.id, Number: uint16(w.status), Head: s.headOf(q, w.header), Body: w.body}
}

// headOf returns those headers of a response that a back end needs. The head is empty if this node has served the request as
// the leader, and has nothing else to say.
func (s *socket) headOf(q *socketRequest, h http.Header) []byte {
	var lines []string
	names := []string{headerOwner, "Retry-After", "Baton-Last-Push", "Idempotent-Replayed"}
	if q.isQuick() {
		names = names[:2]
	}
	for _, name := range names {
		if value := h.Get(name); value != "" {
			lines = append(lines, name+":"+value)
		}
	}
	if t := h.Get("Content-Type"); t == typeBytes[0] && q.contentType != t {
		lines = append(lines, "Content-Type:"+t)
	}
	if leader := h.Get(headerLeader); leader != "" && (leader != s.api.cfg.NodeID || len(lines) > 0) {
		lines = append(lines, headerLeader+":"+leader)
	}
	return []byte(strings.Join(lines, "\n"))
}

// recordWriter is the http.ResponseWriter of a request on a socket.
type recordWriter struct {
	header http.Header
	status int
	body   []byte
}

func (w *recordWriter) Header() http.Header    { return w.header }
func (w *recordWriter) WriteHeader(status int) { w.status = status }

func (w *recordWriter) Write(b []byte) (int, error) {
	if len(w.body) <= record.BodyBytesMax { // a larger body is not sent
		w.body = append(w.body, b...)
	}
	return len(b), nil
}

// The socket's connection has the deadlines.
func (*recordWriter) SetReadDeadline(time.Time) error  { return nil }
func (*recordWriter) SetWriteDeadline(time.Time) error { return nil }

// countingReader counts the bytes of a message in the share of its socket's token, as they arrive.
type countingReader struct {
	from   io.Reader
	socket *socket
	bytes  int
}

func (r *countingReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	if n == 0 {
		return n, err
	}
	if err := r.socket.reserve(admission.Usage{Bytes: n}); err != nil {
		return n, err
	}
	r.bytes += n
	return n, err
}
