package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"io"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/admission"
)

// firstReadBytes is the initial buffer for a body. It doubles as the bytes arrive, so a body that is only announced
// holds little memory. A back end that has sent stepBytes gets the announced size at once.
const firstReadBytes = 4 << 10

// exchange is one request and its response.
type exchange struct {
	api *API
	w   http.ResponseWriter
	r   *http.Request
	request

	ctx     context.Context // has the request's deadline
	cancel  context.CancelFunc
	who     access
	caller  *admission.Caller  // nil until the credentials are accepted
	holding *connlimit.Holding // likewise
	body    []byte
	// cell is the session's cell, and uptime ends when that is down. They are nil for this node's cell.
	cell   *foreignCell
	uptime context.Context
	// streaming is set once the header of an event stream has been sent.
	streaming bool
	// outcome is that of an operation on one login.
	outcome loginop.Outcome

	stepWritten int // bytes of the response since the last multiple of stepBytes
}

// serve runs the request. If it returns an error, writeError must follow.
func (x *exchange) serve() (err error) {
	if done, err := x.serveWithoutCredentials(); done {
		if err != nil {
			x.paceUnauthenticated()
		}
		return err
	}
	x.api.cfg.Views.local.View(func(st *state.Reader) { err = st.Cells().CheckServing() })
	if err != nil {
		x.paceUnauthenticated()
		x.w.Header().Set("Retry-After", "1")
		return err
	}
	x.ctx, x.cancel = context.WithTimeout(tracing.WithParent(x.r.Context(), x.r.Header.Get("Traceparent")), x.timeout)
	defer x.cancel()
	return x.serveInCell(x.serveWithCredentials)
}

// serveInCell calls serve, unless the request's session is in another cell that is down. If that cell goes down meanwhile,
// it ends the request's context.
func (x *exchange) serveInCell(serve func() error) error {
	if x.session == "" {
		return serve()
	}
	if x.cell = x.api.cells.find(x.session); x.cell == nil {
		return serve()
	}
	health := x.api.cfg.Views.cells.Health()
	if x.uptime = health.Uptime(x.cell.id); x.uptime.Err() != nil {
		if x.caller == nil {
			x.paceUnauthenticated()
		}
		return context.Cause(x.uptime)
	}
	x.ctx = health.Watch(x.ctx, x.cell.id)
	err := serve()
	if err != nil && !x.streaming && x.uptime.Err() != nil {
		return context.Cause(x.uptime)
	}
	return err
}

func (x *exchange) subject() subject { return subject{x.session, x.who.grant.GetIdentity()} }

// serveWithCredentials authenticates a valid request, and runs its route.
func (x *exchange) serveWithCredentials() (err error) {
	if x.route.label == labelOpen && x.bearer == "" {
		return x.serveOpenByPage()
	}
	if x.who, err = x.api.auth.authenticate(x.ctx, &x.request, x.r); err != nil {
		x.paceUnauthenticated()
		return err
	}
	x.who.bindTab(x.tab)
	if x.who.grant != nil && !x.who.listens {
		x.w.Header().Set(headerIdentityTag, wire.IdentityTag(x.who.grant.GetIdentity()))
	}
	if x.who.grant.GetLogin() != nil && !x.who.listens {
		x.w.Header().Set(headerLife, wire.PushCursor{Life: x.known}.String())
	}
	if err := x.admit(); err != nil {
		return err
	}
	if x.route.label == labelPushes {
		err = x.caller.Await(x.ctx, admission.WorkListen)
	} else if err = x.receive(); err == nil {
		err = x.api.auth.checkTokenAgain(x.ctx, x.who.token)
	}
	if err != nil {
		return err
	}
	return x.route.serve(x)
}

// receive reads the body, once the caller's share and rate allow the request. So a caller that is over its rate is
// slowed before its bodies are parsed.
func (x *exchange) receive() error {
	if err := x.reserve(admission.Usage{Count: 1}); err != nil {
		return err
	}
	work := admission.WorkCall
	if x.route.needs == mayListen {
		if err := x.caller.AwaitQuery(x.ctx); err != nil {
			return err
		}
		work = admission.WorkQuery
	}
	announced := int(min(max(x.r.ContentLength, 0), bodyBytesMax))
	if err := x.caller.Await(x.ctx, work+announced+len(x.r.URL.RawQuery)); err != nil {
		return err
	}
	err := x.readBody(bodyBytesMax, x.reserve)
	if unannounced := len(x.body) - announced; unannounced > 0 {
		err = cmp.Or(x.caller.Await(x.ctx, unannounced), err)
	}
	return err
}

// admit makes the sender, whose credentials are accepted, a caller of the node. It fails with OVERLOADED if the node has
// no memory for another user.
func (x *exchange) admit() error {
	x.holding = connlimit.FromContext(x.r.Context())
	x.holding.Grow(len(x.who.grant.GetClaims()))
	if x.who.token != nil {
		x.holding.Exempt()
	} else if !x.holding.LogIn(x.who.grant) {
		return connlimit.ErrNoSpace
	}
	x.caller = x.api.cfg.Gate.Admit(
		admission.Credentials{
			Port:       admission.HTTP,
			Token:      x.who.token,
			Grant:      x.who.grant,
			Session:    x.session,
			Permission: x.who.permission,
		},
	)
	return nil
}

func (x *exchange) leave() {
	if x.caller != nil {
		x.caller.Leave()
	}
}

// serveWithoutCredentials handles CORS and the OpenAPI file, and parses all other requests. done is
// false if the request is valid and needs credentials.
func (x *exchange) serveWithoutCredentials() (done bool, err error) {
	h, origin := x.w.Header(), x.r.Header.Get("Origin")
	h["Cache-Control"], h["X-Content-Type-Options"] = valueNoStore, valueNoSniff
	if origin != "" {
		if !x.api.cfg.AllowOrigin(x.r) {
			return true, wire.Errorf(
				wire.Code_PERMISSION_DENIED,
				"pages of this origin may not use the API: add it to the setting web-origins",
			)
		}
		h.Set("Access-Control-Allow-Origin", origin)
		h.Set("Access-Control-Expose-Headers", "Idempotent-Replayed, Baton-Identity-Tag, Baton-Last-Push, Baton-Life, Retry-After")
		h.Set("Vary", "Origin")
	}
	switch {
	case x.r.Method == http.MethodOptions:
		x.route.label = "preflight"
		h.Set("Access-Control-Allow-Methods", "GET, PUT, POST, DELETE")
		h.Set(
			"Access-Control-Allow-Headers",
			"Authorization, Content-Type, Cache-Control, Idempotency-Key, Last-Event-ID, Baton-Credentials, Baton-Identity-Tag, Baton-Life, Baton-Tab, Baton-Timeout-Ms, Traceparent, Tracestate",
		)
		h.Set("Access-Control-Max-Age", "7200")
		h.Set(headerNode, x.api.cfg.NodeID) // so a back end learns which node is at an address; see nameOwner
		x.paceUnauthenticated()
		x.write(http.StatusNoContent, nil, nil)
		return true, nil
	case x.r.Method == http.MethodGet && x.r.URL.Path == Prefix+"openapi.json":
		x.route.label = "openapi"
		x.paceUnauthenticated()
		x.write(http.StatusOK, typeJSON, openAPI)
		return true, nil
	}
	err = x.parse(x.r)
	return err != nil, err
}

// paceUnauthenticated delays a request that showed no valid credentials, and with it the connection's
// next request. A refusal would cost as much, and be repeated at once. If the delay would exceed
// unauthenticatedDelayMax, the response closes the connection instead, because the preflights of all pages
// share the queue. New connections have their own rate limit.
func (x *exchange) paceUnauthenticated() {
	ctx, cancel := context.WithTimeout(x.r.Context(), unauthenticatedDelayMax)
	defer cancel()
	limiter := x.api.unauthenticated
	if x.uptime != nil && x.uptime.Err() != nil {
		limiter = x.cell.unauthenticated
	}
	if limiter.Wait(ctx) != nil {
		x.w.Header().Set("Connection", "close")
	}
}

// reserve takes u from API.pending, and from the budget of the session's cell.
func (x *exchange) reserve(u admission.Usage) error {
	if x.cell != nil {
		if err := x.caller.Reserve(&x.cell.pending, u); err != nil {
			return err
		}
	}
	if err := x.caller.Reserve(&x.api.pending, u); err != nil {
		return err
	}
	x.holding.Grow(u.Bytes)
	return nil
}

// addUsage is reserve without limits.
func (x *exchange) addUsage(u admission.Usage) {
	x.holding.Grow(u.Bytes)
	x.caller.Add(&x.api.pending, u)
	if x.cell != nil {
		x.caller.Add(&x.cell.pending, u)
	}
}

func bodyTooLargeError(bytesMax int) error {
	return wire.Errorf(wire.Code_REQUEST_TOO_LARGE, "the body of this request has at most %d bytes", bytesMax)
}

// stepBytes is how much of a body must travel within its time limit. So a large body may take long on a slow line, but
// a sender that only trickles bytes does not keep its place.
const stepBytes = 32 << 10

// readBody reads the body into x.body, and checks that it is JSON. It calls reserve before it
// allocates memory.
func (x *exchange) readBody(bytesMax int, reserve func(admission.Usage) error) error {
	length := x.r.ContentLength
	switch {
	case length == 0:
		return nil
	case length > int64(bytesMax):
		return bodyTooLargeError(bytesMax)
	}
	if length < 0 {
		length = int64(bytesMax)
	}
	most := int(length) + 1 // the spare byte lets Read report the end
	size := min(firstReadBytes, most)
	for stepEnd := 0; ; {
		if len(x.body) >= stepEnd {
			stepEnd = len(x.body) + stepBytes
			_ = http.NewResponseController(x.w).SetReadDeadline(time.Now().Add(x.api.limits.bodyTime)) // HTTP/1 supports deadlines
		}
		if len(x.body) == cap(x.body) {
			if err := reserve(admission.Usage{Bytes: size - cap(x.body)}); err != nil {
				return err
			}
			x.body = append(make([]byte, 0, size), x.body...)
			size = min(2*size, most)
			if x.who.token != nil && x.r.ContentLength > 0 && size > stepBytes {
				size = most
			}
		}
		n, err := x.r.Body.Read(x.body[len(x.body):min(cap(x.body), stepEnd)])
		switch x.body = x.body[:len(x.body)+n]; {
		case len(x.body) > bytesMax:
			return bodyTooLargeError(bytesMax)
		case errors.Is(err, io.EOF):
			return x.checkBody()
		case errors.Is(err, os.ErrDeadlineExceeded):
			return wire.Errorf(
				wire.Code_REQUEST_TIMEOUT,
				"the body arrives too slowly: send at least %d bytes in %v",
				stepBytes,
				x.api.limits.bodyTime,
			)
		case err != nil:
			return wire.Errorf(wire.Code_BAD_REQUEST, "cannot read the body: %v", err)
		}
	}
}

// isRaw reports whether the request is a call or query whose input and reply are bytes rather than JSON.
func (x *exchange) isRaw() bool {
	return (x.route.label == labelCall || x.route.label == labelQuery) && x.r.Header.Get("Content-Type") == typeBytes[0]
}

func (x *exchange) checkBody() error {
	if x.isRaw() {
		return nil
	}
	return checkJSON(x.body)
}

// checkJSON returns BAD_PAYLOAD unless input is empty or JSON.
func checkJSON(input []byte) error {
	if len(input) > 0 && !wire.IsJSON(input) {
		return wire.Errorf(wire.Code_BAD_PAYLOAD, "the input is not JSON in UTF-8, or is nested too deeply: a text needs double quotes")
	}
	return nil
}

// strictOptions decode like a json.Decoder that disallows unknown fields, which would copy its input.
var strictOptions = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsonv2.RejectUnknownMembers(true))

// decodeOptions decodes a body that is empty or a JSON object into the struct that v points to.
func decodeOptions(body []byte, v any) error {
	if len(body) == 0 {
		return nil
	}
	if err := jsonv2.Unmarshal(body, v, strictOptions); err != nil {
		return wire.Errorf(wire.Code_BAD_REQUEST, "invalid body: %.200v", err)
	}
	return nil
}

// restriction is an option that gives more rights if it is left out. It may not be empty or null, because that is how a
// missing value of the caller arrives.
type restriction string

func (r *restriction) UnmarshalJSON(text []byte) error {
	if err := json.Unmarshal(text, (*string)(r)); err != nil || *r != "" {
		return err
	}
	return errors.New("an identity or a permission is empty: give it a value, or leave it out")
}

// Header values that responses share.
var (
	typeJSON     = []string{"application/json"}
	typeBytes    = []string{"application/octet-stream"}
	valueNoStore = []string{"no-store"}
	valueNoSniff = []string{"nosniff"}
	valueTrue    = []string{"true"}
)

// write sends the response.
func (x *exchange) write(status int, contentType []string, body []byte) {
	x.extendWriteDeadline()
	h := x.w.Header()
	if contentType != nil {
		h["Content-Type"], h["Content-Length"] = contentType, []string{strconv.Itoa(len(body))}
	}
	x.w.WriteHeader(status)
	_, _ = x.Write(body) // it fails only if the client is gone
}

// Write writes to the body of the response, and extends the deadline after each stepBytes.
func (x *exchange) Write(b []byte) (sent int, err error) {
	for sent < len(b) && err == nil {
		var n int
		n, err = x.w.Write(b[sent:min(len(b), sent+stepBytes-x.stepWritten)])
		sent += n
		if x.stepWritten += n; x.stepWritten == stepBytes {
			x.stepWritten = 0
			x.extendWriteDeadline()
		}
	}
	return sent, err
}

func (x *exchange) extendWriteDeadline() {
	_ = http.NewResponseController(x.w).SetWriteDeadline(time.Now().Add(x.api.limits.writeTime)) // HTTP/1 supports deadlines
}

func (x *exchange) writeJSON(status int, v any) { x.write(status, typeJSON, encodeJSON(v)) }

func encodeJSON(v any) []byte {
	text, _ := json.Marshal(v) // the API's own types always encode
	return text
}

// writeReply sends the reply of a handler unchanged, or null if it is empty.
func (x *exchange) writeReply(reply []byte) {
	switch {
	case x.isRaw():
		x.write(http.StatusOK, typeBytes, reply)
	case len(reply) == 0:
		x.write(http.StatusOK, typeJSON, []byte("null"))
	case x.api.replies.check(reply):
		x.write(http.StatusOK, typeJSON, reply)
	default:
		x.write(http.StatusOK, typeBytes, reply)
	}
}
