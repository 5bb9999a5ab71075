package app

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/internal/worker/room"
)

const (
	// stopTimeout bounds the wait for an app that has been told to stop, while none of its calls is under way. A call may
	// wait for a running handler, which has its own limit.
	stopTimeout = 5 * time.Second
	// roomCallsMax bounds the calls of a room that have no reply.
	roomCallsMax = 32
	// roomSignalsMax bounds the messages with signals that wait for the node. Further ones are dropped.
	roomSignalsMax = 32
)

// hosting gives a room to one app after the other.
type hosting struct {
	pool  *Pool
	room  *room.Room
	host  *room.Host
	woken chan struct{}

	handover    handover
	isSuspended atomic.Bool
	serving     chan struct{}        // has an element during an exchange
	token       atomic.Uint64        // of that exchange, or 0
	app         atomic.Pointer[conn] // of that exchange, or nil
}

// mustGiveUp reports whether the room is to leave the app that hosts it.
func (h *hosting) mustGiveUp(host *conn) bool {
	return host.leaving.Load() || h.isSuspended.Load() || h.handover.waitsForHost()
}

func (h *hosting) wake() {
	select {
	case h.woken <- struct{}{}:
	default:
	}
}

// serveOrWait lets an app host the room for as long as it can, or waits until one might.
func (h *hosting) serveOrWait() {
	if h.serve() {
		return
	}
	for pause := time.After(hostRetry); h.room.HasMembers(); {
		select {
		case <-h.host.News:
			continue
		case <-h.woken:
		case <-pause:
		case <-h.pool.ctx.Done():
		}
		return
	}
}

// serve runs one exchange, and reports whether the next may follow at once.
func (h *hosting) serve() bool {
	h.serving <- struct{}{}
	defer func() { <-h.serving }()
	h.handover.complete()
	app, err := h.pool.choose(h.room.Session, kindRoom, "")
	if heir := h.handover.heir(); err != nil || h.isSuspended.Load() || heir != nil && heir != app.conn {
		return false
	}
	ctx, cancel := context.WithCancel(app.conn.ctx)
	defer cancel()
	x, _ := app.conn.begin(ctx, &request{Type: kindRoom, Session: h.room.Session, Epoch: h.room.Epoch})
	if x == nil {
		return true
	}
	defer x.close()
	h.pool.freeMemory(notice{Type: "free", Session: h.room.Session, Epoch: h.room.Epoch, Reason: "replaced"}, app.conn)
	h.app.Store(app.conn)
	defer h.app.Store(nil)
	h.token.Store(rand.Uint64() | 1)
	defer h.token.Store(0)
	h.pool.hosted.Add(1)
	defer h.pool.hosted.Add(-1)
	e := &roomExchange{exchange: x, hosting: h, calls: make(chan *message, roomCallsMax)}
	go e.runCalls(ctx, h.token.Load())
	return e.run(ctx)
}

// roomExchange is the time in which one app hosts a room.
type roomExchange struct {
	*exchange
	hosting *hosting
	window  room.Window
	calls   chan *message
	// stopBy is set once the app has been told to stop.
	stopBy <-chan time.Time
	// isCalling is set during a call of the app. hasCalled is set after it, until stopBy fires.
	isCalling, hasCalled atomic.Bool
}

// roomUpdate is a message "update" to an app.
type roomUpdate struct {
	Type    string       `json:"type"`
	ID      uint64       `json:"id"`
	Members []roomMember `json:"members,omitzero"`
	Version uint64       `json:"version,string,omitempty"`
	Signals []roomSignal `json:"signals,omitempty"`
	Mark    uint64       `json:"mark,omitempty"`
	Stop    bool         `json:"stop,omitempty"`
}

type roomMember struct {
	ID       string `json:"id"`
	Identity string `json:"identity"`
	Tab      string `json:"tab"`
}

func roomMemberOf(t wire.Tab) roomMember { return roomMember{t.MemberID(), t.Identity, t.ID} }

type roomSignal struct {
	Name    string          `json:"name"`
	Value   json.RawMessage `json:"value"`
	From    roomMember      `json:"from"`
	Account uint64          `json:"account,omitempty"`
}

// run exchanges messages until either side ends. It reports false if the app has ended the exchange unasked.
func (e *roomExchange) run(ctx context.Context) bool {
	h, left := e.hosting, e.conn.left
	watch := time.NewTicker(pingEvery)
	defer watch.Stop()
	for isFirst := true; e.sendUpdate(ctx, isFirst); isFirst = false {
		select {
		case m := <-e.in:
			if !h.pool.checkToken(e.conn) {
				e.recordLostApp()
				return true
			}
			if m.Type == "result" || m.Type == "busy" {
				return e.judgeEnd(m)
			}
			e.handle(m)
		case <-h.host.News:
		case <-h.woken:
		case <-left:
			left = nil
		case <-watch.C:
			if e.conn.pulse.isSilent() {
				if _, err := h.pool.choose(h.room.Session, kindRoom, ""); err == nil {
					e.recordLostApp()
					return true
				}
			}
		case <-e.stopBy:
			if !e.isCalling.Load() && !e.hasCalled.Swap(false) {
				e.recordFailedSave("it has not responded for " + stopTimeout.String())
				return true
			}
			e.stopBy = time.After(stopTimeout)
		case <-ctx.Done():
			e.handleDisconnect()
			return true
		}
	}
	return true
}

// handleDisconnect ends the exchange with an app that is gone. The app may have saved the memory just before.
func (e *roomExchange) handleDisconnect() {
	for len(e.in) > 0 {
		if m := <-e.in; m.Type == "result" || m.Type == "busy" {
			e.judgeEnd(m)
			return
		}
	}
	e.recordLostApp()
}

// recordLostApp records that the room has left its app without a save.
func (e *roomExchange) recordLostApp() {
	p, session := e.hosting.pool, e.hosting.room.Session
	if typ, _ := typeOf(session); e.conn.types[typ].Memory == memoryLive && p.ctx.Err() == nil {
		p.memoryLosses.record(e.conn.log, session, lossAppLost)
	}
}

func (e *roomExchange) recordFailedSave(why string) {
	p := e.hosting.pool
	p.unsaved.Add(1)
	p.memoryLosses.record(e.conn.log.With("err", why), e.hosting.room.Session, lossSaveFailed)
}

// sendUpdate tells the app what has happened, and whether to stop. It reports false if the room is closed, or the app does not read.
func (e *roomExchange) sendUpdate(ctx context.Context, isFirst bool) bool {
	h := e.hosting
	stop := e.stopBy == nil && (h.mustGiveUp(e.conn) || !h.room.HasMembers())
	news := h.host.Poll(isFirst, e.stopBy == nil && e.window.IsOpen())
	if news.Closed {
		return false
	}
	u := roomUpdate{Type: "update", ID: e.id, Version: news.Version, Stop: stop}
	if news.Members != nil {
		u.Members = make([]roomMember, len(news.Members))
		for i, tab := range news.Members {
			u.Members[i] = roomMemberOf(tab)
		}
	}
	for _, s := range news.Signals {
		from := roomMemberOf(wire.Tab{ID: s.Tab, Identity: s.Identity})
		u.Signals = append(u.Signals, roomSignal{s.Name, orNull(s.Payload), from, e.conn.turns.accountOf(s.Identity)})
	}
	if len(u.Signals) > 0 {
		u.Mark = e.window.Charge(news.Signals)
	}
	if stop {
		e.stopBy = time.After(stopTimeout)
	}
	if stop || u.Members != nil || u.Version != 0 || u.Signals != nil {
		data, _ := encode(u) // RouteSignal has checked the values
		ctx, cancel := context.WithTimeout(ctx, stopTimeout)
		defer cancel()
		e.conn.send(ctx, data)
		if ctx.Err() != nil {
			e.handleDisconnect()
			return false
		}
	}
	return true
}

// judgeEnd handles the app's last message, and reports whether the node had asked for it.
func (e *roomExchange) judgeEnd(m *message) bool {
	p, session := e.hosting.pool, e.hosting.room.Session
	switch {
	case m.Type == "busy":
		p.recordPostponed(
			session,
			"memory",
			wire.Errorf(wire.Code_NO_APP, "the app has no memory left for the session: raise its memoryBytes, or start more apps"),
		)
		e.conn.fullAt.Store(time.Now().UnixNano())
	case m.Error != nil:
		e.recordFailedSave(wire.Clip(m.Error.Message, 200))
	}
	return e.stopBy != nil
}

// handle handles a message of the app other than its last.
func (e *roomExchange) handle(m *message) {
	var err error
	switch m.Type {
	case "signals":
		var signals []room.Addressed
		if signals, err = parseSignals(m.Signals); err == nil {
			e.hosting.room.Send(signals...)
		}
	case "mark":
		e.window.Acknowledge(m.Mark)
	case "call":
		select {
		case e.calls <- m:
		default:
			err = wire.Errorf(wire.Code_BAD_REQUEST, "a room has at most %d calls without a reply", roomCallsMax)
		}
	default:
		err = wire.Errorf(wire.Code_BAD_REQUEST, "a room has no message %q", m.Type)
	}
	if err != nil {
		e.conn.end(wire.AsError(err))
	}
}

// parseSignals decodes the signals of a message or a result.
func parseSignals(list []byte) ([]room.Addressed, error) {
	var given []struct {
		Name  string          `json:"name"`
		Value json.RawMessage `json:"value"`
		To    string          `json:"to"`
	}
	if err := decodeBounded(list, handler.SignalsMax, &given); err != nil {
		return nil, err
	}
	signals := make([]room.Addressed, len(given))
	for i, s := range given {
		var err error
		if signals[i], err = room.NewSignal(s.To, s.Name, orNull(s.Value)); err != nil {
			return nil, err
		}
	}
	return signals, nil
}

// runCalls runs the app's calls one after the other, and sends their replies.
func (e *roomExchange) runCalls(ctx context.Context, token uint64) {
	for {
		select {
		case m := <-e.calls:
			payload, _ := json.Marshal(roomCall{Token: token, Kind: m.Kind, Name: m.Name, Input: m.Value})
			e.isCalling.Store(true)
			reply, err := e.hosting.pool.cfg.Call(ctx, e.hosting.room.Session, wire.RoomCallMethod, payload)
			e.hasCalled.Store(true)
			e.isCalling.Store(false)
			if ctx.Err() == nil {
				e.conn.send(ctx, encodeReply(e.id, reply, err))
			}
		case <-ctx.Done():
			return
		}
	}
}

// roomRequest returns the request in the payload of wire.RoomCallMethod, if its app still hosts the session's room.
func (p *Pool) roomRequest(tx *handler.Tx, payload []byte) (*request, error) {
	var call roomCall
	if json.Unmarshal(payload, &call) != nil || !p.isHost(tx.Session(), tx.Fence().Epoch, call.Token) {
		return nil, errNotHosted
	}
	if call.Kind != kindLoad && call.Kind != kindSave {
		call.Kind = kindCall
	}
	return &request{Kind: call.Kind, Name: call.Name, Input: call.Input, isFromRoom: true}, nil
}

// isHost reports whether token is that of the exchange in which an app hosts a session's room now.
func (p *Pool) isHost(session string, epoch, token uint64) bool {
	h := p.hostings.find(session)
	return h != nil && h.room.Epoch == epoch && token != 0 && h.token.Load() == token
}
