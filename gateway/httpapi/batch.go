package httpapi

import (
	"net/http"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/worker/admission"
	"github.com/baton-cluster/baton/worker/backend"
)

// serveBatch serves a batch of reads of sleeping sessions; see kv.BatchPath. Each read counts against the caller's limits like
// a request of its own. Only the Go back end sends batches, so they are not in openapi.json.
func (x *exchange) serveBatch() error {
	if x.who.token == nil || len(x.body) == 0 || x.body[0] == 0 || x.body[0] > kv.BatchReadsMax {
		return wire.Errorf(wire.Code_BAD_REQUEST, "a batch needs an API token, and 1 to %d reads", kv.BatchReadsMax)
	}
	count := int(x.body[0])
	in, err := kv.DecodeFields(x.body[1:], 3*count)
	if err != nil {
		return err
	}
	if err := x.reserve(admission.Usage{Count: count - 1, Bytes: count * kv.BatchFieldBytesMax}); err != nil {
		return err
	}
	if err := x.caller.Await(x.ctx, (count-1)*admission.WorkQuery); err != nil {
		return err
	}
	out, caller := make([][]byte, 2*count), x.who.external()
	var reads sync.WaitGroup
	var nameLeader sync.Once
	reads.Add(count)
	for i := range count {
		req := &backend.Request{Session: string(in[3*i]), Method: string(in[3*i+1]), Payload: in[3*i+2], Caller: caller}
		x.api.cfg.Sessions.Go(func() {
			defer reads.Done()
			if resp, code, ok := x.readInBatch(req); ok {
				out[2*i], out[2*i+1] = []byte(code.Label()), resp.Payload
				nameLeader.Do(func() { x.nameOwner(resp) })
			}
		})
	}
	reads.Wait()
	x.write(http.StatusOK, typeBytes, kv.EncodeFields(out...))
	return nil
}

// readInBatch returns a reply, or that there is no session. It reports false in all other cases, so that a batch waits for no
// owner and no other cell, and needs no rules of its own for errors.
func (x *exchange) readInBatch(req *backend.Request) (_ backend.Response, _ wire.Code, ok bool) {
	isAllowed := kv.IsRead(req.Method) && wire.CheckSessionID(req.Session) == nil && x.who.token.Covers(req.Session)
	if !isAllowed || x.api.cells.find(req.Session) != nil {
		return backend.Response{}, 0, false
	}
	resp, done, err := x.api.cfg.Sessions.TryUnowned(x.ctx, req)
	x.caller.Charge(admission.WorkOfReading(len(resp.Payload)))
	if isGone(err) {
		resp.Payload = []byte(wire.AsError(err).Message)
		return resp, wire.CodeOf(err), true
	}
	return resp, wire.Code_OK, done && err == nil && len(resp.Payload) <= kv.BatchFieldBytesMax
}
