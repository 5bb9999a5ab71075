package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

const (
	// enrolBytesMax bounds request and response: a certificate has a kilobyte, and the record of lock-outs up to 50.
	enrolBytesMax = 64 << 10
	// enrolReadTimeout bounds reading the request. enrolTimeout bounds the whole
	// exchange: a commit, perhaps an election, and a signature.
	enrolReadTimeout = 5 * time.Second
	enrolTimeout     = 30 * time.Second
	// enrolReadersMax bounds the connections whose request has not arrived. Beyond it, the host with the most loses its oldest.
	enrolReadersMax = 64
	// enrolConnsMax bounds the requests that wait or run. Nodes join one by one, and retry when all slots are taken.
	enrolConnsMax = 16
	// enrolsPerSecond bounds the requests that reach Handle, after a burst of enrolConnsMax.
	// Each may cost a log entry, also with a wrong token.
	enrolsPerSecond = 10
)

// Enrolment serves connections of ALPNEnrol from unauthenticated peers, with
// one request and one response each. Handle runs for one request at a time and
// at a limited rate, so that such peers cannot fill the log.
type Enrolment struct {
	Handle func(ctx context.Context, req *wire.EnrolReq) (*wire.EnrolResp, error)

	readers  connlimit.Set
	slots    chan struct{}
	handling chan struct{}
	limiter  *rate.Limiter
}

// NewEnrolment returns an Enrolment that passes requests to handle.
func NewEnrolment(handle func(context.Context, *wire.EnrolReq) (*wire.EnrolResp, error)) *Enrolment {
	return &Enrolment{
		Handle:   handle,
		readers:  connlimit.Set{Max: enrolReadersMax},
		slots:    make(chan struct{}, enrolConnsMax),
		handling: make(chan struct{}, 1),
		limiter:  rate.NewLimiter(enrolsPerSecond, enrolConnsMax),
	}
}

// Serve is the handler for Mgmt.Handle. It closes c.
func (e *Enrolment) Serve(c net.Conn) {
	defer c.Close()
	req, err := e.readRequest(c)
	if err != nil {
		return
	}
	select {
	case e.slots <- struct{}{}:
		defer func() { <-e.slots }()
	default:
		return
	}
	_ = c.SetDeadline(env.DeadlineAfter(enrolTimeout))
	ctx, cancel := context.WithTimeout(context.Background(), enrolTimeout)
	defer cancel()
	resp, err := e.handleRequest(ctx, req)
	if err != nil {
		resp = &wire.EnrolResp{Code: wire.CodeOf(err), Message: err.Error()}
		if typed, ok := errors.AsType[*wire.Error](err); ok {
			resp.Message = typed.Message
		}
	}
	_ = writeMessage(c, resp)
}

func (e *Enrolment) readRequest(c net.Conn) (*wire.EnrolReq, error) {
	e.readers.Add(c)
	defer e.readers.Remove(c)
	_ = c.SetDeadline(env.DeadlineAfter(enrolReadTimeout))
	req := &wire.EnrolReq{}
	return req, readMessage(c, req)
}

func (e *Enrolment) handleRequest(ctx context.Context, req *wire.EnrolReq) (*wire.EnrolResp, error) {
	select {
	case e.handling <- struct{}{}:
		defer func() { <-e.handling }()
		if e.limiter.Wait(ctx) == nil {
			return e.Handle(ctx, req)
		}
	case <-ctx.Done():
	}
	return nil, wire.Errorf(wire.Code_OVERLOADED, "too many nodes are joining: try again in a few seconds")
}

// Enrol sends one request to the node at addr. It also returns the state of the
// handshake. An error is a *wire.Error: UNAVAILABLE if no node responds,
// otherwise the error of the handshake or of the node.
func Enrol(
	ctx context.Context,
	network env.Network,
	conf *tls.Config,
	addr string,
	req *wire.EnrolReq,
) (*wire.EnrolResp, tls.ConnectionState, error) {
	ctx, cancel := context.WithTimeout(ctx, enrolTimeout)
	defer cancel()
	fail := func(err error) (*wire.EnrolResp, tls.ConnectionState, error) {
		if _, ok := errors.AsType[*wire.Error](err); ok {
			return nil, tls.ConnectionState{}, err
		}
		return nil, tls.ConnectionState{}, wire.Errorf(wire.Code_UNAVAILABLE, "cannot enrol at %s: %v", addr, err)
	}
	raw, err := network.Dial(ctx, addr)
	if err != nil {
		return fail(err)
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	c := rpcnet.CarrierOf(network).SecureClient(raw, conf)
	if err := c.HandshakeContext(ctx); err != nil {
		return fail(err)
	}
	if err := writeMessage(c, req); err != nil {
		return fail(err)
	}
	resp := &wire.EnrolResp{}
	if err := readMessage(c, resp); err != nil {
		return fail(err)
	}
	if code := resp.GetCode(); code != wire.Code_OK {
		return fail(wire.Errorf(code, "%s", resp.GetMessage()))
	}
	return resp, c.ConnectionState(), nil
}

func readMessage(c net.Conn, m proto.Message) error {
	body, err := rpcnet.ReadFrame(c, enrolBytesMax, nil)
	if err != nil {
		return err
	}
	return proto.Unmarshal(body, m)
}

func writeMessage(c net.Conn, m proto.Message) error {
	frame, err := rpcnet.AppendFrame(nil, m, enrolBytesMax)
	if err != nil {
		return err
	}
	_, err = c.Write(frame)
	return err
}
