package app

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/room"
)

const (
	// stopTimeout is how long the node waits for an app that it has told to save a room's memory and stop. The wait is
	// renewed as long as the app makes calls to the session, because such a call may have to wait for a running
	// handler, which has its own time limit.
	stopTimeout = 5 * time.Second
	// roomCallsMax bounds the calls that the app that hosts a room has made to the session, and that have no reply yet.
	// An app that exceeds the limit is disconnected.
	roomCallsMax = 32
	// roomSignalsMax bounds the messages "signals" from the app that hosts a room that wait to be handled by the node.
	// Further messages of that type are dropped.
	roomSignalsMax = 32
)

// hosting keeps one room hosted by an app for as long as the room has members. Its goroutine chooses an app, relays
// messages between the room and that app, and chooses another app when the first stops or is lost.
type hosting struct {
	pool  *Pool
	room  *room.Room
	host  *room.Host
	woken chan struct{}
	ended chan struct{} // closed when the goroutine has ended

	handover    handover
	isSuspended atomic.Bool
	// serving is a semaphore, which serve holds while it chooses an app and while that app hosts the room.
	serving chan struct{}
	// token is a random number that is drawn each time an app begins to host the room, or 0 while no app hosts it. The
	// app's calls carry the token, so that a late call of a former host is refused.
	token atomic.Uint64
	// app is the app that hosts the room now, or nil.
	app atomic.Pointer[conn]
	// isRefused is set if the app that was chosen last had no memory left. Only the hosting's goroutine uses it.
	isRefused bool
}

var errAppsFull = wire.Errorf(
	wire.Code_NO_APP,
	"the session has no ticks and no signal handlers, because its apps have no memory left: raise memoryBytes, or start more apps",
)

// reportIfAppsAreFull tells the room's members that no app has memory for it. A memory that is only a cache needs no
// host, so its members are not told.
func (h *hosting) reportIfAppsAreFull() {
	typ, _ := typeOf(h.room.Session)
	if next, err := h.pool.choose(h.room.Session, kindRoom, ""); err == nil && next.conn.isFull() &&
		next.conn.types[typ].Memory != memoryCache {
		h.room.ReportOutage(errAppsFull)
	}
}

// mustGiveUp reports whether the app that hosts the room must save its memory and stop: because the app is leaving, the
// session is about to move, or another app is to take over the room.
func (h *hosting) mustGiveUp(host *conn) bool {
	return host.leaving.Load() || h.isSuspended.Load() || h.handover.waitsForHost()
}

func (h *hosting) wake() {
	select {
	case h.woken <- struct{}{}:
	default:
	}
}

// serveOrWait lets one app host the room, and returns when that app has stopped or is lost. If no app can take the
// room, or the app has ended the room by itself, serveOrWait then waits until another attempt is worthwhile: for
// hostRetry at most.
func (h *hosting) serveOrWait() {
	h.isRefused = false
	if h.serve() {
		return
	}
	if h.isRefused {
		h.reportIfAppsAreFull()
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

// serve chooses an app, lets it host the room, and returns when that app has stopped or is lost. It reports whether the
// caller may try the next app at once. The result is false if no app may host the room now, or if the app has refused
// or ended the room by itself.
func (h *hosting) serve() bool {
	h.serving <- struct{}{}
	defer func() { <-h.serving }()
	h.handover.complete()
	app, err := h.pool.choose(h.room.Session, kindRoom, "")
	next := h.handover.nextHost()
	awaitsOtherApp := next != nil && next != app.conn
	if err != nil || h.isSuspended.Load() || awaitsOtherApp {
		return false
	}
	ctx, cancel := context.WithCancel(app.conn.ctx)
	defer cancel()
	x, _ := app.conn.begin(ctx, &request{Type: kindRoom, Session: h.room.Session, Epoch: h.room.Epoch})
	if x == nil {
		return true
	}
	defer x.close()
	// The new host is going to change the session, so the memory that other apps have of it becomes useless.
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

// roomExchange is the node's state for one period in which one app hosts a room, from the message "room" to the app's
// last message.
type roomExchange struct {
	*exchange
	hosting *hosting
	window  room.Window
	calls   chan *message
	// stopBy is nil until the app has been told to save its memory and stop. Then it fires after each stopTimeout.
	stopBy <-chan time.Time
	// isCalling is set while a call of the app to the session runs. hasCalled is set when such a call returns, and
	// cleared when stopBy fires. Either flag shows that the app is still working, and renews the wait for it to stop.
	isCalling, hasCalled atomic.Bool
}

// roomUpdate is the message "update" to the app that hosts a room. It carries changes of the members, the label of the
// committed state, new signals, or the order to stop.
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

// run relays updates to the app that hosts the room, and handles the app's messages, until the node or the app ends the
// exchange. It returns false if the app has ended the exchange without being told to stop.
func (e *roomExchange) run(ctx context.Context) bool {
	h, left := e.hosting, e.conn.left
	watch := make(chan struct{}, 1)
	setWatch := func() { h.pool.cfg.Clock.AfterFunc(pingEvery, func() { watch <- struct{}{} }) }
	setWatch()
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
		case <-watch:
			setWatch()
			// Give up an app that does not answer pings, but only if another app can take the room.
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

// handleDisconnect handles the loss of the app that hosts the room. If the app's last message has already arrived, the
// app has stopped in order. Otherwise handleDisconnect records that the session's memory was not saved.
func (e *roomExchange) handleDisconnect() {
	for len(e.in) > 0 {
		if m := <-e.in; m.Type == "result" || m.Type == "busy" {
			e.judgeEnd(m)
			return
		}
	}
	e.recordLostApp()
}

// recordLostApp logs and counts that the app has lost the room without saving the session's memory. It records nothing
// if that memory is only a cache of the state, or if the node is stopping.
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

// sendUpdate sends the app that hosts the room what has changed in the room, if anything, and tells the app to stop
// when it must. With isFirst, it sends the members and the state's label even if they are unchanged. It returns false
// if the exchange must end, because the room is closed or the app does not read its messages.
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

// judgeEnd handles the message with which an app ends its hosting of a room: "busy" if the app refuses the room for
// lack of memory, or "result", which has an error if saving the session's memory has failed. It reports whether the
// node had told the app to stop.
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
		e.hosting.isRefused = true
	case m.Error != nil:
		e.recordFailedSave(wire.Clip(m.Error.Message, 200))
	}
	return e.stopBy != nil
}

// handle handles a message "signals", "mark" or "call" from the app that hosts the room. An invalid message ends the
// app's connection.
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

// parseSignals decodes and checks the JSON list of the signals that an app sends to a room's clients.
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

// runCalls passes the calls that the hosting app makes to the session's owner, one after the other, and sends the
// replies to the app, until ctx ends. Each call carries the token, so that it is refused if the app no longer hosts the
// room when the call runs.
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

// roomRequest decodes the payload of wire.RoomCallMethod, which is a call that the app hosting the session's room has
// made, and returns the request that runs the call's handler. It fails with errNotHosted if that app has stopped
// hosting the room since it made the call.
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

// isHost reports whether a call with the given epoch and token comes from the app that hosts the session's room now.
// The token is drawn anew each time an app begins to host a room.
func (p *Pool) isHost(session string, epoch, token uint64) bool {
	h := p.hostings.find(session)
	return h != nil && h.room.Epoch == epoch && token != 0 && h.token.Load() == token
}
