package admin

import (
	"context"
	"io"
)

// SaveSnapshot writes a backup of the cluster's state to w, with all writes that were
// acknowledged before the call. The backup contains the sessions' state; its keys and secrets
// are unusable without the cluster's PKI files. It has a checksum: see server.InspectSnapshot.
// After an error w may hold a part of it.
func (a *Client) SaveSnapshot(ctx context.Context, w io.Writer) (bytes int64, err error) {
	out := &countingWriter{w: w}
	err = a.tryNodes(ctx, func(addr string) (repeatable bool, err error) {
		err = a.http.Post(ctx, addr, MethodBackup.Path, nil, out)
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
