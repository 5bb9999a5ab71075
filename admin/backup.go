package admin

import (
	"context"
	"encoding/json"
	"io"

	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

type BackupRef struct {
	ID   uint64 `json:"id"`
	Size int64  `json:"size"`
}

type BackupPart struct {
	ID     uint64 `json:"id"`
	Offset int64  `json:"offset"`
}

// SaveSnapshot writes a backup of the whole cluster's state to w: everything
// that was acknowledged before the call. It has the sessions' state; its keys
// and secrets are unusable without the cluster's PKI files. The backup is
// checksummed: see InspectSnapshot. After an error w has a part of it.
func (a *Client) SaveSnapshot(ctx context.Context, w io.Writer) (bytes int64, err error) {
	for _, addr := range a.addrs(ctx) {
		var out []byte
		if out, err = a.peers.Call(ctx, addr, "backup", nil); err == nil {
			var ref BackupRef
			if err := json.Unmarshal(out, &ref); err != nil {
				return 0, err
			}
			return a.fetchBackup(ctx, addr, ref, w)
		}
		if code := wire.CodeOf(err); code != wire.Code_UNAVAILABLE && code != wire.Code_NOT_LEADER && !peer.Unsent(err) || ctx.Err() != nil {
			break
		}
	}
	return 0, NoLeader(err)
}

func (a *Client) fetchBackup(ctx context.Context, addr string, ref BackupRef, w io.Writer) (at int64, err error) {
	for {
		body, err := json.Marshal(BackupPart{ref.ID, at})
		if err != nil {
			return at, err
		}
		part, err := a.peers.Call(ctx, addr, "backup-part", body)
		if err != nil {
			return at, err
		}
		if len(part) == 0 {
			if at != ref.Size {
				return at, wire.Errorf(wire.Code_SNAPSHOT_BAD, "the backup has %d bytes, %d were announced", at, ref.Size)
			}
			return at, nil
		}
		if _, err := w.Write(part); err != nil {
			return at, err
		}
		at += int64(len(part))
	}
}
