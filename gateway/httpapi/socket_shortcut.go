package httpapi

import (
	"bytes"
	"encoding/json"
	"net/http"

	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/record"
	"github.com/baton-cluster/baton/store/state"
)

// shortcut serves the reads (socket_reads.go) and the saves (socket_saves.go) of one message, which share the checks of the node
// and of the token. Any doubt sends a request the ordinary way, which has the right refusal, and retries.
type shortcut struct {
	socket *socket
	who    access // has no token if there is no shortcut
	caller *wire.ExternalCaller
	// waiting has the reads that need the leader, or a new lease, and forLeader their requests.
	waiting   []*socketRequest
	forLeader []*wire.UnownedReq
	saves     []*saveGroup
}

// beginShortcut checks the node and the token. A token with a rate gets no shortcut, because each of its requests must be charged.
func (s *socket) beginShortcut() (c shortcut, isRevoked bool) {
	c.socket = s
	local := &s.api.cfg.Views.local
	var token *wire.APIToken
	var isServing bool
	local.View(func(st *state.Reader) {
		token = st.APITokenByHash(s.token.GetHash())
		isServing = st.Cells().CheckServing() == nil
	})
	if token != nil && token.GetRate() == 0 && isServing && local.HasLeader() {
		c.who = access{token: token, permission: token.GetPermission()}
		c.caller = c.who.external()
	}
	return c, token == nil
}

// take reports whether the shortcut serves a request, at once or after finish.
func (c *shortcut) take(q *socketRequest) bool {
	switch {
	case c.who.token == nil || c.who.checkPermission(&q.request) != nil:
		return false
	case q.route.label == labelSave:
		return c.takeSave(q)
	}
	return c.takeRead(q)
}

// finish starts the goroutines for the requests that have to wait. Afterwards, nothing refers to the message.
func (c *shortcut) finish() {
	for _, g := range c.saves {
		c.socket.startSaves(g)
	}
	c.relayReads()
}

// answerLogin queues the response to an operation on a login that has an outcome.
func (s *socket) answerLogin(q *socketRequest, res loginop.Result) {
	if res.Login.Bytes() > record.BodyBytesMax {
		s.queue(useHTTP(q.id))
		return
	}
	text := takeBuffer()
	defer returnBuffer(text)
	_ = json.NewEncoder(text).Encode(newLoginBody(res)) // the API's own types always encode
	s.api.measure(&q.request, ending{began: q.arrived, outcome: res.Outcome, isAdmitted: true})
	s.queueFromLeader(record.Record{ID: q.id, Number: http.StatusOK, Body: bytes.TrimSpace(text.Bytes())}, res.Leader)
}

// queueFromLeader queues a response, which names the leader that has served its request unless that is this node.
func (s *socket) queueFromLeader(r record.Record, leader string) {
	if leader != s.api.cfg.NodeID {
		r.Head = []byte(headerLeader + ":" + leader)
	}
	if s.queue(r) > socketUnsentBytes {
		s.awaitSpace()
	}
}
