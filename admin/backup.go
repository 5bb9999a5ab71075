package admin

import (
	"cmp"
	"context"
	"io"
	"strings"
	"time"
)

// BackupStatus describes a cluster's continuous backup.
type BackupStatus struct {
	Target  string `json:"target"`   // a directory, or s3://BUCKET/PREFIX
	EveryUS int64  `json:"every_us"` // between two uploads
	// Encrypted is set if the policy has keys.
	Encrypted bool `json:"encrypted"`
	// Last is the newest moment to which all cells can be restored, or zero if none is known. Last does not advance while no
	// write arrives, so use UnarchivedUS to judge whether a continuous backup keeps up.
	Last time.Time `json:"last,omitzero"`
	// First is the oldest moment to which all cells can be restored, or zero if none is known. Bytes is the size of the
	// cells' current backups; see [ChainStatus].
	First time.Time `json:"first,omitzero"`
	Bytes uint64    `json:"bytes,omitempty"`
	// Losses lists the moments that cannot be restored because their files are missing or cut short.
	Losses []BackupLoss `json:"losses,omitempty"`
	// ClockStepUS is how far the voters' clocks are ahead of the backup's time, or behind it if negative. While it is not 0,
	// a restore refuses the times since the step.
	ClockStepUS int64 `json:"clock_step_us,omitempty"`
	// Error is the reason why the leader's latest attempt failed, or empty. FailingUS is how long its attempts have failed.
	Error     string `json:"error,omitempty"`
	FailingUS int64  `json:"failing_us,omitempty"`
	// Halted is set while uploads are stopped until an operator decides how to go on. That happens if the leader's data
	// directory was copied or moved, or if the target holds a backup of this cluster with a different history. Error then
	// says what to do.
	Halted bool `json:"halted,omitempty"`
	// Copies lists the nodes whose data directories were copied or moved. A node stays in the list until another node has
	// uploaded its history.
	Copies []string `json:"copies,omitempty"`
	// Failures counts the failed attempts of the nodes since their start.
	Failures uint64 `json:"failures"`

	// Paused is set while [Client.LockOut] has paused the backups. The other fields are then zero.
	Paused *BackupPause `json:"paused,omitempty"`

	// Continuous is set if the cluster has a continuous backup.
	Continuous bool  `json:"continuous,omitempty"`
	RetainUS   int64 `json:"retain_us,omitempty"` // as in BackupPolicy
	// UnarchivedUS is the age of the oldest write that cannot be restored yet, or 0 if there is none.
	UnarchivedUS int64 `json:"unarchived_us,omitempty"`
	// AwaitsBase is set while the backup waits for a base (a full copy of the state) to be complete: at the beginning of a
	// chain, and after a gap. See [ChainStatus].
	AwaitsBase bool `json:"awaits_base,omitempty"`
	// Gaps counts the periods in the cells' current backups that cannot be restored, including those in Losses. LastGap is
	// the last moment before the newest gap.
	Gaps    uint64    `json:"gaps,omitempty"`
	LastGap time.Time `json:"last_gap,omitzero"`
	// Chains has an element for each cell whose leader has responded; see [Status.HasAllChains].
	Chains []ChainStatus `json:"chains,omitempty"`
	// Former lists the other chains at the target, as the leaders have last seen them.
	Former []FormerBackup `json:"former,omitempty"`
	// Unreachable lists the nodes that could not write the backup if they were the leader.
	Unreachable []TargetProblem `json:"unreachable,omitempty"`
}

// BackupPatience is how long the newest writes may be missing from the continuous backup, or its target may fail, before
// the cluster is not healthy.
const BackupPatience = 5 * time.Minute

// Trouble returns why the backups make the cluster unhealthy, or "".
func (b BackupStatus) Trouble() string {
	switch {
	case b.Paused != nil:
		return b.Paused.String()
	case b.Halted:
		return "the backup is halted: " + b.Error
	case len(b.Copies) > 0:
		return "the data directory of " + strings.Join(b.Copies, " and ") + " was copied or moved, and awaits the leader's next backup"
	case b.FailingUS > BackupPatience.Microseconds() && b.Error != "":
		return "the backup has been failing for more than five minutes: " + b.Error
	case b.UnarchivedUS > BackupPatience.Microseconds():
		return "the backup cannot restore the writes of more than the last five minutes: " + cmp.Or(b.Error, "its uploads are behind")
	}
	return ""
}

// BackupLoss is a period to which a cell cannot be restored, because files of its backup are missing or cut short.
type BackupLoss struct {
	Cell string    `json:"cell"`
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// HasAllChains reports whether the leader of each cell has described its continuous backup. Otherwise, as during an election,
// Backup.UnarchivedUS may be too low.
func (s Status) HasAllChains() bool { return len(s.Backup.Chains) >= max(len(s.Cells), 1) }

// ChainStatus describes the continuous backup of one cell. The files of that backup are called a chain. A chain has bases,
// which are full copies of the cell's state, and the Raft log that follows them. A gap is a part of the log that the cell has
// given up uploading, and whose moments cannot be restored.
type ChainStatus struct {
	Cell string `json:"cell"`
	Name string `json:"name"` // a part of the name of each of its files
	// Index and Time are those of the last log entry that the cell has uploaded, or has skipped as part of a gap.
	Index        uint64    `json:"index"`
	Time         time.Time `json:"time"`
	UnarchivedUS int64     `json:"unarchived_us"` // as in BackupStatus
	// BaseIndex is the last log entry that the newest base includes, or 0.
	BaseIndex uint64 `json:"base_index,omitempty"`
}

// BaseRequest is the response to [Client.RequestBase].
type BaseRequest struct {
	// Index is the ChainStatus.BaseIndex that the new base will at least have.
	Index uint64 `json:"index"`
}

// RequestBase makes a cell write a new base of its continuous backup, and does not wait for it. With several cells, use
// [Client.InCell]. Errors: BAD_REQUEST (the cluster has no continuous backup), RETRY.
func (a *Client) RequestBase(ctx context.Context) (BaseRequest, error) {
	return call(ctx, a, MethodRequestBase, struct{}{})
}

// ResumeBackup lets a cell's nodes upload the continuous backup again after their data directories were copied or moved. By
// calling it, you confirm that no other cluster uses the backup's target. It returns the ChainStatus.Index that the next
// upload will at least have. With several cells, use [Client.InCell]. Errors: BAD_REQUEST (the cluster has no continuous
// backup, or its target has another history), RETRY.
func (a *Client) ResumeBackup(ctx context.Context) (index uint64, err error) {
	out, err := call(ctx, a, MethodResumeBackup, struct{}{})
	return out.Index, err
}

// TargetProblem says why a node cannot use the target of the backups.
type TargetProblem struct {
	Node  string `json:"node"`
	Error string `json:"error"`
}

// SaveSnapshot writes a backup of the cluster's state to w, with all writes that were
// acknowledged before the call. The backup contains the sessions' state, and only hashes of their
// secrets. It is encrypted if the cluster's [BackupPolicy] has keys. It has a checksum: see `baton snapshot verify`.
// It fails with BAD_REQUEST if a lock-out has revoked all keys of the policy, until they are set again.
// With several cells it is a tar archive with a file for each cell, and fails with RETRY while a cell is down;
// [Client.InCell] selects the file of one cell.
// After an error w may hold a part of it.
func (a *Client) SaveSnapshot(ctx context.Context, w io.Writer) (bytes int64, err error) {
	out := &countingWriter{w: w}
	err = a.tryNodes(ctx, func(addr string) (repeatable bool, err error) {
		err = a.http.Post(ctx, addr, a.pathOf(MethodBackup.Path), nil, out)
		return out.n == 0, err
	})
	return out.n, err
}

// countingWriter counts the bytes that are written to w.
type countingWriter struct {
	w io.Writer
	n int64
}

func (c *countingWriter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.n += int64(n)
	return n, err
}
