package admin

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// FormerBackup is a chain at the cluster's target that the cluster neither writes nor prunes: one from before a restore or a
// recovery, of a removed cell, or of a copy. It keeps data that the cluster has erased, until an operator deletes it.
type FormerBackup struct {
	Name  string    `json:"name"` // the id of its cluster, the name of its cell and the id of its log, with dots between them
	First time.Time `json:"first"`
	Last  time.Time `json:"last"`
	Bytes int64     `json:"bytes"`
	// MayBeLive is set if the chain has grown since this cluster's began.
	MayBeLive bool `json:"may_be_live,omitempty"`
}

// Advice says that the chain keeps erased data, and how to delete it.
func (b FormerBackup) Advice() string {
	return fmt.Sprintf("a former backup in the same target keeps all data up to %s, erased or not: see baton snapshot delete %s",
		b.Last.UTC().Format(time.RFC3339), b.Name)
}

// DeleteBackupRequest names former backups.
type DeleteBackupRequest struct {
	// Name is a FormerBackup.Name, or the id of a cluster for all its chains.
	Name string `json:"name"`
	// Force also deletes a chain that may be live.
	Force bool `json:"force,omitempty"`
}

// Names reports whether the request is for a chain.
func (r DeleteBackupRequest) Names(b FormerBackup) bool {
	cluster, _, _ := strings.Cut(b.Name, ".")
	return r.Name == b.Name || r.Name == cluster
}

// FormerBackups reads the cluster's target, and returns the chains that the cluster does not write.
func (a *Client) FormerBackups(ctx context.Context) ([]FormerBackup, error) {
	return call(ctx, a, MethodFormerBackups, struct{}{})
}

// DeleteFormerBackups deletes former backups for good, and returns them. It fails with CONDITION_FAILED while the cluster's own
// backup lacks a base, and for a chain that may be live.
func (a *Client) DeleteFormerBackups(ctx context.Context, req DeleteBackupRequest) ([]FormerBackup, error) {
	return call(ctx, a, MethodDeleteFormerBackups, req)
}
