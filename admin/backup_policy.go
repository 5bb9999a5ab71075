package admin

import (
	"context"
	"strings"
)

// BackupPolicy says where a cluster keeps its continuous backup, and how all its backups are protected.
type BackupPolicy struct {
	// Target is the absolute path of a directory that all nodes share, or s3://BUCKET/PREFIX. Empty: no continuous backup.
	Target string `json:"target"`
	// Endpoint is the URL of the bucket's store. Empty: each node's AWS_ENDPOINT_URL, or Amazon S3.
	Endpoint string `json:"endpoint,omitempty"`
	// Region is the bucket's region. Empty: each node follows the region that the store names.
	Region string `json:"region,omitempty"`
	// SSE is the server-side encryption that each upload asks for: "AES256" or "aws:kms". Empty: the bucket's default.
	SSE string `json:"sse,omitempty"`
	// SSEKey is the id, alias or ARN of the key for "aws:kms". Empty: the store's default key.
	SSEKey string `json:"sse_key,omitempty"`
	// EncryptTo holds up to 8 public keys. They also encrypt the result of [Client.SaveSnapshot]. Empty: no encryption.
	EncryptTo []string `json:"encrypt_to"`
	// AllowsPlaintext is set if an operator has chosen to have no key. Without a key or that choice, no target is accepted.
	AllowsPlaintext bool `json:"allows_plaintext,omitempty"`
	// IntervalUS is the time between two uploads of the log, from a second to a minute.
	IntervalUS int64 `json:"interval_us"`
	// RetainUS is how long each moment can be restored, at least a minute. 0: for ever.
	RetainUS int64 `json:"retain_us"`
	// By is who has last changed the policy. It is empty if the policy was never set.
	By string `json:"by,omitempty"`
	// Paused is set while a lock-out has paused the backups.
	Paused *BackupPause `json:"paused,omitempty"`
	// Lagging is set only by [Client.SetBackupPolicy]. It lists the cells that do not have the change yet, and so still
	// follow the former policy.
	Lagging []string `json:"lagging,omitempty"`
}

// BackupPause says which parts of the [BackupPolicy] were revoked by [Client.LockOut]. The cluster uploads nothing, and is
// not healthy, until [Client.SetBackupPolicy] has set those parts again. If no encryption key is left, [Client.SaveSnapshot]
// fails too.
type BackupPause struct {
	NeedsTarget bool `json:"needs_target"`
	NeedsKeys   bool `json:"needs_keys"` // BackupPolicyChange.EncryptTo
}

// String describes the pause, with the command that ends it.
func (p BackupPause) String() string {
	var parts []string
	if p.NeedsTarget {
		parts = append(parts, "backup-to=…")
	}
	if p.NeedsKeys {
		parts = append(parts, "backup-encrypt-to=…")
	}
	return "a lock-out has paused the backups: check `baton settings`, and run `baton settings set " + strings.Join(parts, " ") + "`"
}

// BackupPolicyChange holds new values for the fields of a [BackupPolicy]. A nil field keeps its value, except that a new
// Target removes the former Endpoint, Region, SSE and SSEKey, and a new SSE removes the former SSEKey.
type BackupPolicyChange struct {
	Target     *string   `json:"target,omitempty"`
	Endpoint   *string   `json:"endpoint,omitempty"`
	Region     *string   `json:"region,omitempty"`
	SSE        *string   `json:"sse,omitempty"`
	SSEKey     *string   `json:"sse_key,omitempty"`
	EncryptTo  *[]string `json:"encrypt_to,omitempty"`
	IntervalUS *int64    `json:"interval_us,omitempty"`
	RetainUS   *int64    `json:"retain_us,omitempty"`
	By         string    `json:"by,omitempty"`
}

// BackupPolicy returns the cluster's policy, or the defaults if it has none.
func (a *Client) BackupPolicy(ctx context.Context) (BackupPolicy, error) {
	return call(ctx, a, MethodBackupPolicy, struct{}{})
}

// SetBackupPolicy changes the policy, and returns it. From then on the settings of nodes no longer change it. Errors:
// BAD_REQUEST (a value is invalid, or the leader cannot write to the new target), RETRY.
func (a *Client) SetBackupPolicy(ctx context.Context, change BackupPolicyChange) (BackupPolicy, error) {
	return call(ctx, a, MethodSetBackupPolicy, change)
}
