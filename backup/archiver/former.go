package archiver

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// formerChains finds the chains at the target that no cell of this cluster writes or prunes. They keep what the cluster has
// erased since (P10). It deletes one only on request, because this cluster may be a rehearsal beside the one that writes it.
//
// Each cell looks for the earlier chains of its own name. The first cell also looks for those of other clusters, and of cells
// that were removed.
type formerChains struct {
	cfg *Config

	mu     sync.Mutex
	target string // at which found was listed
	found  []admin.FormerBackup
}

// isFormer returns the function that selects the chains for which this cell answers.
func (f *formerChains) isFormer(v view) func(archive.ChainID) bool {
	cells := map[string]bool{}
	f.cfg.State.View(func(st *state.Reader) {
		for _, record := range st.Cells().Others() {
			cells[record.GetName()] = !record.GetRetired()
		}
	})
	return func(id archive.ChainID) bool {
		if id.Cluster == v.chain.Cluster && id.Cell == v.chain.Cell {
			return id != v.chain
		}
		return v.isFirstCell && (id.Cluster != v.chain.Cluster || !cells[id.Cell])
	}
}

// list reads the target, and returns its former chains.
func (f *formerChains) list(ctx context.Context, to *connection, v view) ([]admin.FormerBackup, error) {
	var chains []*archive.Chain // not read after an error, because the request may still be running
	if err := to.call(ctx, v.policy, func(ctx context.Context, t backup.Target) (err error) {
		chains, err = archive.ListFiles(ctx, t, archive.NamePrefix)
		return err
	}); err != nil {
		return nil, err
	}
	return f.note(v, chains), nil
}

// note remembers and returns the former chains among all chains of the target.
func (f *formerChains) note(v view, chains []*archive.Chain) []admin.FormerBackup {
	var found []admin.FormerBackup
	var own []archive.File
	isFormer := f.isFormer(v)
	for _, c := range chains {
		files := c.Files()
		if c.ID == v.chain {
			own = files
		} else if isFormer(c.ID) && len(files) > 0 {
			first := slices.MinFunc(files, compareTimes).Time
			found = append(
				found,
				admin.FormerBackup{Name: c.ID.String(), First: first, Last: slices.MaxFunc(files, compareTimes).Time, Bytes: c.Bytes()},
			)
		}
	}
	for i := range found {
		found[i].MayBeLive = len(own) == 0 || found[i].Last.After(slices.MinFunc(own, compareTimes).Time)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.target, f.found = v.policy.GetTarget(), found
	return found
}

func compareTimes(a, b archive.File) int { return a.Time.Compare(b.Time) }

// lastFound returns the result of the last listing of the policy's target.
func (f *formerChains) lastFound(p *wire.BackupPolicy) []admin.FormerBackup {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.target != p.GetTarget() {
		return nil
	}
	return f.found
}

// FormerBackups lists the chains at the target for which this cell answers, and which the cluster does not write.
func (a *Archiver) FormerBackups(ctx context.Context) ([]admin.FormerBackup, error) {
	v := a.cfg.view()
	if v.progress == nil {
		return nil, nil
	}
	return a.former.list(ctx, newConnection(a.cfg, ""), v)
}

// DeleteFormerBackups deletes the chains that a request names, if this cell answers for them, and returns them. It fails with
// CONDITION_FAILED if one of them may be all that is left of the data, or may still be written.
func (a *Archiver) DeleteFormerBackups(ctx context.Context, req admin.DeleteBackupRequest) ([]admin.FormerBackup, error) {
	chains, err := a.FormerBackups(ctx)
	chains = slices.DeleteFunc(slices.Clone(chains), func(c admin.FormerBackup) bool { return !req.Names(c) })
	v, to := a.cfg.view(), newConnection(a.cfg, "")
	switch {
	case err != nil, len(chains) == 0:
		return nil, err
	case v.progress.GetUnprotectedUnixUs() != 0 || v.progress.GetBaseIndex() == 0:
		return nil, wire.Errorf(wire.Code_CONDITION_FAILED, "this cluster's own backup cannot be restored yet: wait for its base")
	case !req.Force && slices.ContainsFunc(chains, func(c admin.FormerBackup) bool { return c.MayBeLive }):
		return nil, wire.Errorf(
			wire.Code_CONDITION_FAILED,
			"that backup has grown since this cluster's began, so its cluster may still run, and this one be a copy: stop that cluster, and add --force",
		)
	}
	for _, c := range chains {
		if err := removeChain(ctx, to, v.policy, archive.NamePrefix+c.Name+"."); err != nil {
			return nil, err
		}
	}
	_, err = a.former.list(ctx, to, v)
	return chains, err
}

// removeChain deletes all files, whole or partial, whose names have a prefix.
func removeChain(ctx context.Context, to *connection, p *wire.BackupPolicy, prefix string) error {
	var files map[string]int64
	if err := to.call(ctx, p, func(ctx context.Context, t backup.Target) (err error) {
		if err := t.RemovePartial(ctx, func(name string) bool { return strings.HasPrefix(name, prefix) }); err != nil {
			return err
		}
		files, err = t.List(ctx, prefix)
		return err
	}); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if err := to.call(ctx, p, func(ctx context.Context, t backup.Target) error { return t.Remove(ctx, name) }); err != nil {
			return err
		}
	}
	return nil
}
