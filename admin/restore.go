package admin

import (
	"context"

	"github.com/baton-cluster/baton/internal/wire"
)

// The methods in this file are the steps of `baton session restore` and `baton import`. All of them may
// be repeated. They fail with RETRY while the session's slot moves to another cell.

// RestoreRequest is the request of BeginRestore.
type RestoreRequest struct {
	ID        string `json:"id"`
	Nonce     []byte `json:"nonce"`               // see NewNonce
	Overwrite bool   `json:"overwrite,omitempty"` // replace the session that has the id now
	DryRun    bool   `json:"dry_run,omitempty"`   // only check
	// Bytes is the session's expected size, of which ItemBytes are in collections.
	Bytes     uint64 `json:"bytes"`
	ItemBytes uint64 `json:"item_bytes"`

	// The remaining fields become the session's options.
	SecretHash   []byte `json:"secret_hash"` // see HashSecret
	TTLUS        uint64 `json:"ttl_us"`
	Shared       bool   `json:"shared,omitempty"`
	Identity     string `json:"identity,omitempty"`
	Address      []byte `json:"address,omitempty"`
	TokenName    string `json:"token_name,omitempty"`
	StateVersion uint32 `json:"state_version,omitempty"`
	IsNew        bool   `json:"is_new,omitempty"`      // its type has yet to create it
	DeadlineUS   uint64 `json:"deadline_us,omitempty"` // in Unix microseconds
}

// RestoreRef names an unfinished restore.
type RestoreRef struct {
	ID     string `json:"id"`
	Nonce  []byte `json:"nonce"`
	Number uint64 `json:"number,string"`
	// Replaces is set if the restore will end the session that has the id now.
	Replaces bool `json:"replaces,omitempty"`
	// Index is the log index at which the restore has begun, and Cell the name of that log's cell if the cluster has several.
	// They are set only if the cluster has a continuous backup.
	Index uint64 `json:"index,omitempty"`
	Cell  string `json:"cell,omitempty"`
}

// RestorePage is the request of StageRestore.
type RestorePage struct {
	RestoreRef
	Page    uint64 `json:"page"`    // from 0
	Content []byte `json:"content"` // the protobuf message baton.wire.v1.RestorePage
}

// RestoreEnd is the request of EndRestore.
type RestoreEnd struct {
	RestoreRef
	Pages uint64 `json:"pages"` // how many were staged
	// LastPages has the RestorePage.Content of the last parts of the session's data, which then need no calls of
	// StageRestore. See FitsLastPages for the limits.
	LastPages [][]byte `json:"last_pages,omitempty"`
	Imported  bool     `json:"imported,omitempty"` // record no OperatorAct; the audit log still has the request
	Abort     bool     `json:"abort,omitempty"`
	// Revocations has up to 4096 revocations, which are added to those of the restored session's id. The session that each of
	// them names is ignored.
	Revocations []Revocation `json:"revocations,omitempty"`
	By          string       `json:"by,omitempty"`
}

// FitsLastPages reports whether LastPages is within its limits: 64 pages, with 64 KiB together.
func (e *RestoreEnd) FitsLastPages() bool {
	size := 0
	for _, content := range e.LastPages {
		size += len(content)
	}
	return len(e.LastPages) <= 64 && size <= 64<<10
}

// BeginRestore begins to restore a session. The cluster drops a restore that gets no request for a minute.
// Errors: SESSION_EXISTS, BUDGET_EXCEEDED, COLLECTIONS_FULL, STATE_TOO_NEW, TOO_MANY, BAD_REQUEST.
func (a *Client) BeginRestore(ctx context.Context, req RestoreRequest) (RestoreRef, error) {
	return call(ctx, a, MethodBeginRestore, req)
}

// StageRestore uploads the next part of the session's data. Clients cannot see the data before EndRestore. After
// CHANGE_MISMATCH, start again with BeginRestore.
func (a *Client) StageRestore(ctx context.Context, req RestorePage) error {
	_, err := call(ctx, a, MethodStageRestore, req)
	return err
}

// EndRestore makes the session appear, or with Abort drops its pages. It reports whether the session has been restored,
// by this request or an earlier one. No node serves the replaced session after that. It fails like the other steps.
func (a *Client) EndRestore(ctx context.Context, req RestoreEnd) (restored bool, err error) {
	return call(ctx, a, MethodEndRestore, req)
}

// RestoreStepsMax bounds RestoreSteps.Steps.
const RestoreStepsMax = 64

// RestoreSteps is the request of RestoreMany.
type RestoreSteps struct {
	Steps []RestoreStep `json:"steps"`
	By    string        `json:"by,omitempty"`
}

// RestoreStep has either the request of BeginRestore or that of EndRestore.
type RestoreStep struct {
	Begin *RestoreRequest `json:"begin,omitempty"`
	End   *RestoreEnd     `json:"end,omitempty"`
}

// Session returns the id of the step's session.
func (s RestoreStep) Session() string {
	switch {
	case s.Begin != nil:
		return s.Begin.ID
	case s.End != nil:
		return s.End.ID
	}
	return ""
}

// RestoreResult is the outcome of a RestoreStep.
type RestoreResult struct {
	// Code and Message are those of the error that the step's own method would return.
	Code    wire.Code `json:"code,omitempty"`
	Message string    `json:"message,omitempty"`
	// Ref is the result of BeginRestore, and Restored that of EndRestore.
	Ref      RestoreRef `json:"ref,omitzero"`
	Restored bool       `json:"restored,omitempty"`
}

// RestoreMany runs the steps of several sessions, which share commits and nothing else. It returns a result for each step. After
// an error, any of them may have taken effect. A node of 0.7 fails with UNKNOWN_METHOD.
func (a *Client) RestoreMany(ctx context.Context, steps []RestoreStep) ([]RestoreResult, error) {
	return call(ctx, a, MethodRestoreMany, RestoreSteps{Steps: steps})
}
