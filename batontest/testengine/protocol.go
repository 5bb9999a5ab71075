package testengine

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// protocolVersion must rise with each change that an existing kit or engine would misread. A kit refuses an engine
// with another version.
const protocolVersion = 1

// greeting is the engine's first line.
type greeting struct {
	Protocol int `json:"protocol"`
}

// order is a line from the kit. It gets one report, unless Stop is set.
type order struct {
	// Cluster is a number that the kit has chosen.
	Cluster uint64 `json:"cluster"`
	// Stop ends the cluster.
	Stop bool `json:"stop"`
	// DropsMessages makes the cluster report the messages between sessions without delivering them. It counts only in
	// a cluster's first order.
	DropsMessages bool `json:"drops_messages"`
	// WallMS is the Unix time on the clock that the handlers read.
	WallMS int64 `json:"wall_ms"`
	// WakeUS, if set, is the time of the app's next timer, such as a tick. Time does not pass beyond it.
	WakeUS *int64 `json:"wake_us"`

	Commands []command `json:"commands"`
	// Items, if set, requests only the items of a collection. The cluster does not run meanwhile.
	Items *collectionID `json:"items"`
}

type collectionID struct {
	Session string `json:"session"`
	Name    string `json:"name"`
}

// command is one action of a test or of its app. DESIGN.md lists the fields of each Op.
type command struct {
	Op string `json:"op"`
	// ID, if not 0, names the command in the event "done". Without it, an error becomes an event "failure".
	ID uint64 `json:"id"`

	App     uint64          `json:"app"`
	Message json.RawMessage `json:"message"`

	Session      string                     `json:"session"`
	Identity     string                     `json:"identity"`
	State        map[string]json.RawMessage `json:"state"`
	StateVersion uint32                     `json:"state_version"`

	Tab        uint64          `json:"tab"`
	Permission string          `json:"permission"`
	Claims     json.RawMessage `json:"claims"`
	Open       bool            `json:"open"`

	Prefix   string `json:"prefix"`
	Tag      string `json:"tag"`
	OpenedBy string `json:"opened_by"`

	Stream uint64 `json:"stream"`
	Format string `json:"format"` // of Input: "text", "bytes" for base64, or empty

	Followed uint64 `json:"followed"`

	Name  string          `json:"name"`
	Input json.RawMessage `json:"input"`

	US int64 `json:"us"`
	// AlarmsMax, if set, bounds the runs of alarms during an advance.
	AlarmsMax *int `json:"alarms_max"`
}

// report is the response to an order. All times count from the start of the cluster.
type report struct {
	Cluster uint64 `json:"cluster"`
	NowUS   int64  `json:"now_us"`
	// More requests another order, even an empty one, as soon as the app has reacted to the events and its timers.
	More   bool    `json:"more,omitempty"`
	Events []event `json:"-"` // see encode
	Items  []item  `json:"items,omitempty"`
}

// encode returns the JSON of a report. It copies the node's messages to the apps as they are, because these may have
// megabytes, which package json would check again.
func (r report) encode() []byte {
	line := append(bytes.TrimSuffix(appendJSON(nil, r), []byte("}")), `,"events":[`...)
	for i, e := range r.Events {
		if i > 0 {
			line = append(line, ',')
		}
		if e.Type == "app" {
			line = fmt.Appendf(line, `{"type":"app","app":%d,"messages":%s}`, e.App, e.Messages)
		} else {
			line = appendJSON(line, e)
		}
	}
	return append(line, "]}"...)
}

// appendJSON appends the JSON of v, whose raw values must be valid. Unlike json.Marshal, it leaves their text as it is.
func appendJSON(to []byte, v any) []byte {
	b := bytes.NewBuffer(to)
	encoder := json.NewEncoder(b)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		panic(err)
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}

// item is an item of a list or a map. Value is JSON or not, as the app has declared the collection.
type item struct {
	Number uint64 `json:"number,omitempty"`
	Key    string `json:"key,omitempty"`
	Value  []byte `json:"value"`
}

// event is something that has happened in a cluster. DESIGN.md lists the fields of each Type.
type event struct {
	Type string `json:"type"`

	App      uint64 `json:"-"` // see report.encode
	Messages []byte `json:"-"`

	ID    uint64     `json:"id,omitempty"`
	Error *errorBody `json:"error,omitempty"`

	Session string        `json:"session,omitempty"`
	Stored  *storedFields `json:"stored,omitempty"`

	Tab        uint64  `json:"tab,omitempty"`
	Caller     *caller `json:"caller,omitempty"`
	Permission string  `json:"permission,omitempty"`
	Seq        uint64  `json:"seq,omitempty"`

	Stream uint64 `json:"stream,omitempty"`
	Format string `json:"format,omitempty"` // "bytes" if Value is base64

	Followed uint64 `json:"followed,omitempty"`

	Name  string          `json:"name,omitempty"`
	To    string          `json:"to,omitempty"`
	Value json.RawMessage `json:"value,omitempty"`
}

// caller names a tab as the app protocol does.
type caller struct {
	ID       string `json:"id"`
	Identity string `json:"identity"`
	Tab      string `json:"tab"`
}

func callerOf(t wire.Tab) *caller { return &caller{ID: t.MemberID(), Identity: t.Identity, Tab: t.ID} }

// storedFields is what a session stores, except for its items.
type storedFields struct {
	State      map[string]json.RawMessage `json:"state"`
	Alarms     []alarm                    `json:"alarms"`
	Tasks      []task                     `json:"tasks"`
	Members    []string                   `json:"members"`
	FailedWork int                        `json:"failed_work"`
}

type alarm struct {
	Name    string          `json:"name"`
	Key     string          `json:"key"`
	DueUS   int64           `json:"due_us"`
	EveryUS uint64          `json:"every_us"`
	Input   json.RawMessage `json:"input,omitempty"`
}

type task struct {
	Name       string          `json:"name"`
	Key        string          `json:"key"`
	Input      json.RawMessage `json:"input,omitempty"`
	Attempts   uint32          `json:"attempts"`
	Outputs    uint64          `json:"outputs"`
	Checkpoint json.RawMessage `json:"checkpoint,omitempty"`
	// WaitsFor is the name of the wait or the sleep in which the task is, and DueUS the time of its timeout.
	WaitsFor string `json:"waits_for,omitempty"`
	DueUS    int64  `json:"due_us,omitempty"`
	// Held says why the task is held.
	Held string `json:"held,omitempty"`
}

// errorBody has the fields of an error of the HTTP API.
type errorBody struct {
	Code    string `json:"code"`
	Message string `json:"message"`
	AppCode string `json:"app_code,omitempty"`
}

// newErrorBody returns nil for nil.
func newErrorBody(err error) *errorBody {
	if err == nil {
		return nil
	}
	e := wire.AsError(err)
	body := &errorBody{Code: e.Code.Label(), Message: e.Message, AppCode: e.App()}
	if body.AppCode != "" {
		body.Message = strings.TrimPrefix(e.Message[len(body.AppCode):], ": ")
	}
	return body
}
