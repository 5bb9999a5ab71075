package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/gateway/web"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/test/resp"
	"github.com/baton-cluster/baton/test/rig/wschannel"
)

type readFunc = func(context.Context, int) (int, error)

// The session asleep has no owner, and the owner of the session awake is the first node. Both have the large value as "value".
func (t *readFlood) allRoutes() []route {
	cookie, _ := login(0)
	return []route{
		{"HTTP: loads of a login", t.overHTTP("POST", "/v1/logins/shop/load", `{"cookie":"`+cookie+`"}`)},
		{"HTTP: lists of a user's logins", t.overHTTP("POST", "/v1/logins/shop/list", `{"user":"eve"}`)},
		{"HTTP: a key of a sleeping session", t.overHTTP("GET", "/v1/sessions/asleep/keys/value", "")},
		{"HTTP: queries of a handler", t.overHTTP("GET", "/v1/sessions/awake/queries/item?input=1", "")},
		{"a back end's socket: loads of logins", t.overSocket},
		{"QUIC: queries", t.overQUIC},
		{"WebSocket: queries", t.overWebSocket},
		{"Redis: GET", t.overRedis},
		{"management port: reads of a session", t.overManagement},
	}
}

func (t *readFlood) fill(ctx context.Context) error {
	value := random(largeValueBytes, "value", 0)
	client, err := backend.New(backend.Config{Nodes: t.nodes.WebURLs(), Token: t.token})
	if err != nil {
		return err
	}
	defer client.Close()
	site, err := client.Logins("shop")
	for i := 0; i < largeLogins && err == nil; i++ {
		cookie, _ := login(i)
		_, _, err = site.Save(ctx, backend.Save{NewCookie: cookie, User: "eve", Value: value, TTL: ttl})
	}
	asleep := backend.Update{Open: true, Set: map[string][]byte{"value": value}, TTL: ttl}
	if err := errors.Join(err, client.Session("asleep").Update(ctx, asleep), t.dial(ctx)); err != nil {
		return err
	}
	awake, err := t.client.Open(
		ctx,
		baton.OpenOptions{ID: "awake", Secret: secretOf("awake"), TTL: ttl, Shared: true, Node: t.nodes.Nodes[0].Name},
	)
	if err != nil {
		return err
	}
	_, errSet := awake.Call(ctx, "set", value)
	_, errAppend := awake.Call(ctx, "append", value)
	c, err := t.dialRedis(ctx, 0)
	if err == nil {
		_, err = c.Do("SET", "value", string(value))
	}
	return errors.Join(errSet, errAppend, err)
}

// overHTTP gives each read a connection.
func (t *readFlood) overHTTP(method, path, body string) func(context.Context, int) (readFunc, error) {
	return func(ctx context.Context, node int) (readFunc, error) {
		transport := &http.Transport{DisableKeepAlives: true}
		return func(ctx context.Context, _ int) (int, error) {
			req, err := http.NewRequestWithContext(ctx, method, t.nodes.WebURLs()[node]+path, strings.NewReader(body))
			if err != nil {
				return 0, err
			}
			req.Header.Set("Authorization", "Bearer "+t.token)
			res, err := transport.RoundTrip(req)
			if err != nil {
				return 0, err
			}
			defer res.Body.Close()
			if res.StatusCode != http.StatusOK {
				text, _ := io.ReadAll(res.Body)
				return 0, fmt.Errorf("%s: %s", res.Status, text)
			}
			size, err := io.Copy(io.Discard, res.Body)
			return int(size), err
		}, nil
	}
}

func (t *readFlood) overSocket(ctx context.Context, node int) (readFunc, error) {
	client, err := backend.New(backend.Config{Nodes: t.nodes.WebURLs()[node : node+1], Token: t.token})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, client.Close)
	site, err := client.Logins("shop")
	for i := 0; i < 100 && err == nil; i++ { // the client opens its socket meanwhile
		_, err = site.Load(ctx, "no-login-has-this-cookie")
	}
	return func(ctx context.Context, i int) (int, error) {
		cookie, _ := login(i % largeLogins)
		got, err := site.Load(ctx, cookie)
		if got == nil {
			return 0, err
		}
		return len(got.Value), err
	}, err
}

// attachments is the number of clients among which the reads of the session awake are divided.
const attachments = 10

func (t *readFlood) overQUIC(ctx context.Context, node int) (readFunc, error) {
	var sessions []*baton.Session
	for range attachments {
		client, err := baton.Dial(
			ctx,
			baton.ClientConfig{Addrs: t.nodes.UserAddrs(node)[:1], PKI: t.nodes.PKI, RelayOnly: true, NoStandby: true},
		)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { _ = client.Close() })
		s, err := client.Resume(ctx, "awake", secretOf("awake"))
		if err != nil {
			return nil, err
		}
		sessions = append(sessions, s)
	}
	return func(ctx context.Context, i int) (int, error) {
		reply, err := sessions[i%attachments].Query(ctx, "item", []byte("1"))
		return len(reply.Payload), err
	}, nil
}

// overWebSocket lets the first read of each connection send the queries of all, and wait for one response. The other responses
// stay unread, as at a slow client.
func (t *readFlood) overWebSocket(ctx context.Context, node int) (readFunc, error) {
	return func(flood context.Context, i int) (int, error) {
		if i >= attachments {
			<-flood.Done()
			return 0, nil
		}
		ws, _, err := websocket.Dial(
			flood,
			t.nodes.WebURLs()[node]+web.Path,
			&websocket.DialOptions{Subprotocols: []string{web.SubprotocolMux}},
		)
		if err != nil {
			return 0, err
		}
		context.AfterFunc(ctx, func() { _ = ws.CloseNow() })
		channel := wschannel.New(websocket.NetConn(flood, ws, websocket.MessageBinary))
		attach := &wire.AttachReq{
			Version: wire.Version,
			Session: "awake",
			Secret:  secretOf("awake"), Fresh: true, Guest: true, Relay: true,
			Instance: []byte(rand.Text())[:wire.IDBytes],
		}
		if _, err := exchange(
			channel,
			(*wire.ServerFrame).GetAttached,
			&wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: attach}},
		); err != nil {
			return 0, err
		}
		var queries []*wire.ClientFrame
		for seq := range uint64(t.readers / attachments) {
			query := &wire.Request{Seq: seq + 1, Ack: 1, ReadOnly: true, Method: "item", Payload: []byte("1")}
			queries = append(queries, &wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: query}})
		}
		response, err := exchange(channel, (*wire.ServerFrame).GetResponse, queries...)
		if err == nil && response.GetCode() != wire.Code_OK {
			err = errors.New(response.GetMessage())
		}
		return len(response.GetPayload()), err
	}, nil
}

// exchange sends frames, and returns the first part of a frame that pick finds.
func exchange[T any](channel io.ReadWriter, pick func(*wire.ServerFrame) *T, frames ...*wire.ClientFrame) (_ *T, err error) {
	var b []byte
	for _, f := range frames {
		if b, err = rpcnet.AppendFrame(b, f, wire.FrameBytesMax); err != nil {
			return nil, err
		}
	}
	for _, err = channel.Write(b); err == nil; {
		var f *wire.ServerFrame
		if b, err = rpcnet.ReadFrame(channel, wire.FrameBytesMax, nil); err == nil {
			f, err = rpcnet.DecodeServerFrame(b)
		}
		if part := pick(f); part != nil {
			return part, nil
		}
		if f.GetBye() != nil {
			return nil, fmt.Errorf("the stream has ended: %v", f)
		}
	}
	return nil, err
}

func (t *readFlood) dialRedis(ctx context.Context, node int) (*resp.Conn, error) {
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", t.redisAddrs[node])
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = raw.Close() })
	return resp.NewConn(raw), nil
}

func (t *readFlood) overRedis(ctx context.Context, node int) (_ readFunc, err error) {
	conns := make([]*resp.Conn, t.readers)
	for i := 0; i < len(conns) && err == nil; i++ {
		conns[i], err = t.dialRedis(ctx, node)
	}
	return func(_ context.Context, i int) (int, error) {
		_ = conns[i].SetDeadline(time.Now().Add(readTime))
		value, err := conns[i].Do("GET", "value")
		return len(value), err
	}, err
}

func (t *readFlood) overManagement(ctx context.Context, node int) (readFunc, error) {
	operator, err := admin.Dial(ctx, admin.Config{Addrs: []string{t.nodes.Nodes[node].Mgmt}, PKI: t.nodes.PKI})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = operator.Close() })
	return func(ctx context.Context, _ int) (size int, _ error) {
		content, err := operator.ReadSession(ctx, admin.ReadRequest{ID: "awake", Key: "value"})
		for _, k := range content.Keys {
			size += len(k.Value)
		}
		return size, err
	}, nil
}
