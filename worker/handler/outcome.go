package handler

import (
	"bytes"
	"encoding/json"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// Outcome is an item of a task's journal: how a step or a wait has ended. Its JSON form is stored, exported, and sent
// to apps. At most one of Value, Bytes, Error, Timeout and Pending is set; none is for an empty result.
type Outcome struct {
	// Order counts the names of a journal from 1, in the order in which they were first written.
	Order uint64          `json:"order,omitempty"`
	Value json.RawMessage `json:"value,omitempty"`
	// Bytes is the reply of a commit whose method does not reply in JSON.
	Bytes   []byte        `json:"bytes,omitempty"`
	Error   *OutcomeError `json:"error,omitempty"`
	Timeout bool          `json:"timeout,omitempty"`
	// Pending marks a name that the task has reached, and that has no outcome yet: the present wait, or a step that
	// will be tried again. Its JSON is as long as that of Timeout, so a wait can time out in a full session.
	Pending bool `json:"pending,omitempty"`
	// LastError is why the last attempt of a pending step has failed. It is for operators.
	LastError *OutcomeError `json:"last_error,omitempty"`
	// Early is set if a handler has resolved a wait before the task waited for it.
	Early bool `json:"early,omitempty"`
	// Passed has the Order of each early wait that the task has passed on its way to this name. Such a wait costs no
	// Write of its own, so the next name records it.
	Passed []uint64 `json:"passed,omitempty"`
}

// OutcomeError is the last error of a step. Code is the application's own code, or the label of a wire.Code.
type OutcomeError struct {
	Code    string `json:"code"`
	Message string `json:"message"`
	// IsOwn is set if Code is the application's own, although it is also the label of a wire.Code.
	IsOwn bool `json:"own,omitempty"`
}

// ResultOutcome returns the outcome that has the given result.
func ResultOutcome(result []byte) Outcome {
	if wire.IsJSON(result) && len(bytes.TrimSpace(result)) == len(result) {
		return Outcome{Value: result}
	}
	return Outcome{Bytes: result}
}

// ErrorOutcome returns the outcome that has the code and the text of an error.
func ErrorOutcome(err error) Outcome {
	code, text := ClassifyError(err)
	if app := (&wire.Error{Code: code, Message: text}).App(); app != "" {
		named, isLabel := wire.CodeNamed(app)
		isOwn := isLabel && named != wire.Code_HANDLER_ERROR // see Tx.CommitStep
		return Outcome{Error: &OutcomeError{Code: app, Message: strings.TrimPrefix(text[len(app):], ": "), IsOwn: isOwn}}
	}
	return Outcome{Error: &OutcomeError{Code: code.Label(), Message: text}}
}

// Result returns the bytes that ResultOutcome was given.
func (o Outcome) Result() []byte {
	if o.Value != nil {
		return o.Value
	}
	return o.Bytes
}

// Err returns the error of a step that has failed, or nil. It is a PermanentError, because the step has
// ended.
func (o Outcome) Err() error {
	if o.Error == nil {
		return nil
	}
	if code, ok := wire.CodeNamed(o.Error.Code); ok && !o.Error.IsOwn && code.Label() == o.Error.Code {
		return PermanentError{&wire.Error{Code: code, Message: o.Error.Message}}
	}
	return PermanentError{wire.AppError(o.Error.Code, o.Error.Message)}
}

// Encode returns the outcome as JSON. It keeps the bytes of Value, because the reply of a commit may only look like
// JSON, and package json would remove its white space.
func (o Outcome) Encode() []byte {
	value := o.Value
	if value != nil {
		o.Value = json.RawMessage("null") // no other field that is set together with a value has this text
	}
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false) // escaping could make a message six times as large
	_ = e.Encode(o)
	item := bytes.TrimSuffix(b.Bytes(), []byte("\n"))
	if value == nil {
		return item
	}
	return bytes.Replace(item, []byte("null"), value, 1)
}

// DecodeOutcome is the inverse of Outcome.Encode.
func DecodeOutcome(item []byte) (Outcome, error) {
	var o Outcome
	if err := json.Unmarshal(item, &o); err != nil {
		return o, wire.Errorf(wire.Code_INTERNAL, "invalid item in the journal of a task: %w", err)
	}
	return o, nil
}
