package admin

import (
	"context"
	"io"
	"time"
)

// BackupStatus describes the backups that a cluster writes on a schedule.
type BackupStatus struct {
	Target  string `json:"target"` // a directory, or s3://BUCKET/PREFIX
	EveryUS int64  `json:"every_us"`
	// Encrypted is set if all nodes with a schedule encrypt their backups.
	Encrypted bool `json:"encrypted"`
	// Last is the time of the cluster's newest complete backup. It is zero if no node has seen any.
	Last time.Time `json:"last,omitzero"`
	// Error is the reason why the leader's latest attempt failed, or empty.
	Error string `json:"error,omitempty"`
	// Failures counts the failed attempts of the nodes since their start.
	Failures uint64 `json:"failures"`
}

// SaveSnapshot writes a backup of the cluster's state to w, with all writes that were
// acknowledged before the call. The backup contains the sessions' state, and only hashes of their
// secrets. It is encrypted if the nodes have server.Config.BackupKeys. It has a checksum: see server.InspectSnapshot.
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
