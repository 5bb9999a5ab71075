package archive

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/wire"
)

// markPrefix begins the name of a mark.
const markPrefix = backup.NamePrefix + "mark."

// Lineage names a cluster together with the clusters that were restored or recovered from it. It is the hexadecimal
// beginning of their ids. A target belongs to one lineage, whose mark it has (A9).
type Lineage string

// LineageOf returns the lineage of the cluster with a hexadecimal id.
func LineageOf(cluster string) Lineage {
	id, _ := hex.DecodeString(cluster) // invalid ids have the empty lineage
	return Lineage(hex.EncodeToString(wire.LineageOf(id)))
}

// MarkName returns the name of the lineage's mark. Only the name of that file matters.
func (l Lineage) MarkName() string { return markPrefix + string(l) }

// CheckMark fails unless a target has the lineage's mark.
func (l Lineage) CheckMark(ctx context.Context, t backup.Target) error {
	file, _, err := t.Open(ctx, l.MarkName())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return l.ErrNoMark(t)
	case err != nil:
		return fmt.Errorf("cannot read the cluster's mark in %v: %w", t, err)
	}
	return file.Close()
}

// ErrNoMark returns the error for a target that should have the lineage's mark.
func (l Lineage) ErrNoMark(t backup.Target) error {
	return fmt.Errorf(
		"%v lacks the cluster's mark: mount the directory that all nodes share, or if this is the right place, create the empty file %s there",
		t,
		l.MarkName(),
	)
}

// Usage says how a lineage has used a target.
type Usage int

// The results of FindUsage.
const (
	Unused   Usage = iota
	Unmarked       // the target has files of the lineage, but not its mark
	Marked
)

// FindUsage looks for the lineage's mark and files at a target. It fails with WRONG_CLUSTER if the target has neither,
// but has those of another lineage.
func (l Lineage) FindUsage(ctx context.Context, t backup.Target) (Usage, error) {
	marks, err := t.List(ctx, markPrefix)
	if err != nil {
		return Unused, fmt.Errorf("cannot list %v: %w", t, err)
	}
	if _, ok := marks[l.MarkName()]; ok {
		return Marked, nil
	}
	chains, err := ListFiles(ctx, t, NamePrefix)
	if err != nil {
		return Unused, err
	}
	var other string
	for name := range marks {
		other = "a cluster whose id begins with " + strings.TrimPrefix(name, markPrefix)
	}
	for _, c := range chains {
		if LineageOf(c.ID.Cluster) == l {
			return Unmarked, nil
		}
		other = "cluster " + c.ID.Cluster
	}
	if other != "" {
		return Unused, wire.Errorf(
			wire.Code_WRONG_CLUSTER,
			"%v has the backup of %s, and each cluster needs its own directory or prefix",
			t,
			other,
		)
	}
	return Unused, nil
}
