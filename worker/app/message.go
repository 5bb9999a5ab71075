package app

import (
	"bytes"
	"encoding/json"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// Path is the URL path at which apps open their WebSocket to a node.
	Path = "/v1/apps"
	// Subprotocol is the WebSocket subprotocol that an app must offer.
	Subprotocol = "baton-app.1"

	// frameBytesMax bounds the size of one WebSocket message from an app, and frameMessagesMax the number of protocol
	// messages in it.
	frameBytesMax    = 8 << 20
	frameMessagesMax = 1 << 16
	// inputDepthMax bounds the nesting of a request, so that an app can store or return the request
	// without exceeding the depth that package json decodes.
	inputDepthMax = 100
)

// The kinds of work that a node gives to an app. Most are values of the field "kind" in the message "run", and select
// the handler or hook.
const (
	kindCall       = "call"
	kindQuery      = "query"
	kindAlarm      = "alarm"
	kindTaskResult = "task_result"
	kindTask       = "task"
	kindFailure    = "failure"
	kindJoin       = "join"
	kindLeave      = "leave"
	kindExpiry     = "expiry"
	kindRoom       = "room"
	kindLoad       = "load" // builds the data that an app keeps in memory for a session, from the state
	kindSave       = "save"
	kindMigrate    = "migrate"
	kindCreate     = "create"

	kindStreamOpen    = "stream_open"
	kindStreamMessage = "stream_message"
	kindStreamEnd     = "stream_end"
	kindStreamClose   = "stream_close"

	kindAuthorize     = "authorize"
	kindAuthorizeOpen = "authorize_open"
)

// request is a message that gives an app work: "run" for a handler or a hook, "task" for an attempt of a task, or
// "room" for the hosting of a room. sdk/PROTOCOL.md describes the fields.
type request struct {
	Type      string          `json:"type"`
	ID        uint64          `json:"id"`
	Kind      string          `json:"kind,omitempty"`
	Session   string          `json:"session"`
	Name      string          `json:"name"`
	Key       string          `json:"key,omitempty"`
	Input     json.RawMessage `json:"input"`
	NullInput bool            `json:"null_input,omitempty"` // the input is JSON null, not an empty payload
	Error     *failure        `json:"error,omitempty"`
	Task      *endedTask      `json:"task,omitempty"`
	Identity  string          `json:"identity,omitempty"`
	Opener    string          `json:"opener,omitempty"`
	// Claims is the JSON object with the claims of the user's credentials. It is sent as a string, so that claims which
	// the app cannot parse fail only this request, and not the whole WebSocket message.
	Claims      string `json:"claims,omitempty"`
	Epoch       uint64 `json:"epoch,string"`
	Request     string `json:"request"`
	Traceparent string `json:"traceparent,omitempty"`

	Shared  bool     `json:"shared,omitempty"` // the request says nothing about its caller
	Member  string   `json:"member,omitempty"`
	Tab     string   `json:"tab,omitempty"`
	Members []string `json:"members,omitempty"`
	Sender  string   `json:"sender,omitempty"`
	To      string   `json:"to,omitempty"`

	Stream  *streamInfo   `json:"stream,omitempty"`
	Streams []*streamInfo `json:"streams,omitempty"`
	Format  string        `json:"format,omitempty"`

	Version uint64                     `json:"version,string,omitempty"`
	Next    uint64                     `json:"next,string,omitempty"`
	State   map[string]json.RawMessage `json:"state,omitzero"`
	Tasks   []taskProgress             `json:"tasks,omitempty"`
	Lists   map[string]uint64          `json:"lists,omitempty"`
	Isolate bool                       `json:"isolate,omitempty"`
	// ItemBytes is the size of the session's collections. It is set only for a type with memory, whose size the app
	// estimates from it.
	ItemBytes *uint64 `json:"item_bytes,omitempty"`
	// Account is the number under which the app reports the time that it spends on this user's request; see turns.go.
	Account uint64 `json:"account,omitempty"`

	// StateVersion is the state version that the chosen app has declared for the session's type; see versions.go.
	StateVersion uint32 `json:"-"`

	Suspect    bool            `json:"suspect,omitempty"`
	Attempt    uint32          `json:"attempt,omitempty"`
	Checkpoint json.RawMessage `json:"checkpoint,omitempty"`
	// Finished is the first page of the outcomes of a task's steps.
	Finished map[string]json.RawMessage `json:"finished,omitzero"`
	Reached  []string                   `json:"reached,omitempty"`

	// memberIdentity is the identity of the user for whom a join or leave hook runs.
	memberIdentity string
	// hasOwnQueue is set for the call of an attached client. Such a call can wait without blocking other callers,
	// unlike a call that a node has queued with the calls of others.
	hasOwnQueue bool
	// isViaNode is set for the call of a user who is not attached, such as a call over HTTP.
	isViaNode bool
	// isFromRoom is set for a call that was made by the app that hosts the session's room.
	isFromRoom bool
}

// withoutCaller returns the message for a shared query. It lists what such a query may know, so that it gets no field
// that is added later.
func (r *request) withoutCaller() *request {
	return &request{
		Type: r.Type, Kind: r.Kind, Shared: true, Session: r.Session, Name: r.Name, Input: r.Input, NullInput: r.NullInput,
		Epoch: r.Epoch, Version: r.Version, State: r.State, Members: r.Members, Tasks: r.Tasks,
		Traceparent: r.Traceparent, Isolate: r.Isolate, Account: r.Account,
	}
}

// endedTask is the outcome of a task: its result or its error. An app's failure hook gets it if the handler for that
// outcome has failed.
type endedTask struct {
	Result json.RawMessage `json:"result,omitempty"`
	Error  *failure        `json:"error,omitempty"`
}

type taskProgress struct {
	Name       string          `json:"name"`
	Key        string          `json:"key"`
	Attempts   uint32          `json:"attempts"`
	Outputs    uint64          `json:"outputs"`
	Checkpoint json.RawMessage `json:"checkpoint,omitempty"`
}

// notice is a small message to an app that starts no work, such as "cancel", "ack", "free", "nodes" or "error". Type
// decides which fields are set.
type notice struct {
	Type    string   `json:"type"`
	ID      uint64   `json:"id,omitempty"`
	Error   *failure `json:"error,omitempty"`
	Code    string   `json:"code,omitempty"`
	Message string   `json:"message,omitempty"`
	Session string   `json:"session,omitempty"`
	Epoch   uint64   `json:"epoch,string,omitempty"`
	Reason  string   `json:"reason,omitempty"`
	Cluster string   `json:"cluster,omitempty"`
	Self    string   `json:"self,omitempty"`
	Nodes   []Node   `json:"nodes,omitempty"`
}

// Node is a node to which apps connect.
type Node struct {
	Name string `json:"name"`
	URL  string `json:"url"` // the URL of the node's web port
}

// message is any message from an app; Type decides which fields are set. The lists stay raw JSON here, and are decoded
// later with limits on their length. So an invalid list fails only the request that it belongs to, and not the
// connection.
type message struct {
	Type string `json:"type"`
	ID   uint64 `json:"id"`

	Name     string          `json:"name"`
	Version  string          `json:"version"`
	Process  string          `json:"process"`
	Language string          `json:"language"`
	Types    json.RawMessage `json:"types"`

	Value  json.RawMessage `json:"value"`
	Select json.RawMessage `json:"select"`
	Edits  json.RawMessage `json:"edits"`
	Also   json.RawMessage `json:"also"` // further reads; see serveReads
	// Load is set on a read with which the app builds the data that it keeps in memory for the session.
	Load bool `json:"load"`

	Reply    json.RawMessage `json:"reply"`
	Error    *failure        `json:"error"`
	Put      json.RawMessage `json:"put"`
	Delete   json.RawMessage `json:"delete"`
	Pushes   json.RawMessage `json:"pushes"`
	Alarms   json.RawMessage `json:"alarms"`
	Tasks    json.RawMessage `json:"tasks"`
	Messages json.RawMessage `json:"messages"`
	Expel    json.RawMessage `json:"expel"`
	Listing  json.RawMessage `json:"listing"`
	Close    bool            `json:"close"`

	ShortenTTL bool `json:"shorten_ttl"`

	Streams json.RawMessage `json:"streams"`
	Later   bool            `json:"later"`
	// These fields, or Value, belong to a task's message for a stream.
	Stream     string          `json:"stream"`
	Text       *string         `json:"text"`
	Bytes      *[]byte         `json:"bytes"`
	Checkpoint json.RawMessage `json:"checkpoint"`

	stepFields

	Signals json.RawMessage `json:"signals"`
	Advance bool            `json:"advance"`
	Kind    string          `json:"kind"`
	Mark    uint64          `json:"mark"`
	Losses  json.RawMessage `json:"losses"`

	Account uint64 `json:"account"`
	US      uint64 `json:"us"` // in "usage": the time that the account has used the app's thread, in microseconds
}

// parseFrame decodes a WebSocket message from an app. It fails with BAD_REQUEST.
func parseFrame(frame []byte) ([]message, error) {
	if !utf8.Valid(frame) {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a message must be UTF-8")
	}
	var messages []message
	if err := decodeBounded(frame, frameMessagesMax, &messages); err != nil {
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"a WebSocket message must be a JSON array of protocol messages: %s",
			wire.Clip(wire.AsError(err).Message, 200),
		)
	}
	return messages, nil
}

// decodeBounded decodes a JSON array or object into v. It fails with BAD_REQUEST if the JSON is invalid or has more
// than limit members. Empty data leaves v unchanged. The limit bounds the memory that decoding needs, because a member
// of three bytes can decode to a large struct.
func decodeBounded(data []byte, limit int, v any) error {
	if len(data) == 0 {
		return nil
	}
	if _, members := wire.MeasureJSON(data); members > limit {
		return wire.Errorf(wire.Code_BAD_REQUEST, "a list or an object has %d entries, and may have %d", members, limit)
	}
	if err := json.Unmarshal(data, v); err != nil {
		return wire.Errorf(wire.Code_BAD_REQUEST, "%v", err)
	}
	return nil
}

// checkInput checks that the payload of a call, query, message or signal can be passed to an app. The payload must be
// empty, or valid JSON that is nested at most inputDepthMax deep and has no integer that JavaScript would round.
// Otherwise the error is BAD_PAYLOAD.
func checkInput(input []byte) error {
	if len(input) > 0 && !(json.Valid(input) && utf8.Valid(input)) {
		return wire.Errorf(wire.Code_BAD_PAYLOAD, "the request must be JSON in UTF-8")
	}
	if depth, _ := wire.MeasureJSON(input); depth > inputDepthMax {
		return wire.Errorf(wire.Code_BAD_PAYLOAD, "the request is nested %d levels deep; the limit is %d", depth, inputDepthMax)
	}
	if n := findInexactInteger(input); n != "" {
		return wire.Errorf(wire.Code_BAD_PAYLOAD, "an app would round the integer %s: send it as a string", wire.Clip(n, labelBytesMax))
	}
	return nil
}

// orNull returns the JSON value unchanged, or the JSON null if the value is empty.
func orNull(value []byte) json.RawMessage {
	if len(value) == 0 {
		return json.RawMessage("null")
	}
	return value
}

func isNull(value []byte) bool { return string(bytes.TrimSpace(value)) == "null" }

// encode returns the JSON of a message to an app. It fails if a json.RawMessage in it is invalid.
func encode(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false) // escaping could make a message six times as large
	err := e.Encode(v)
	return b.Bytes(), err
}

// encodeReply returns the encoded message "reply". That message answers a call to a session that an app has made from a
// task, or while it hosts the session's room.
func encodeReply(id uint64, reply []byte, failure error) []byte {
	if len(reply) > 0 && !wire.IsJSON(reply) { // possible if a Go handler has replied
		reply, failure = nil, wire.Errorf(wire.Code_BAD_PAYLOAD, "the call has taken effect, but its reply is not JSON")
	}
	data, _ := encode(struct {
		notice
		Reply    json.RawMessage `json:"reply"`
		OwnError bool            `json:"own_error,omitempty"`
	}{notice{Type: "reply", ID: id, Error: failureOf(failure)}, orNull(reply), wire.CodeOf(failure) == wire.Code_APPLICATION_ERROR})
	return data
}
