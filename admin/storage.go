package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"time"
)

// Storage describes a node's disk and memory.
type Storage struct {
	DiskFreeBytes uint64 `json:"disk_free_bytes"`
	DatabaseBytes uint64 `json:"database_bytes"`
	// DiskLow is set while the free disk is below the node's reserve. See also Status.ShortOfDisk.
	DiskLow bool `json:"disk_low,omitempty"`
	// MemoryBytes is the limit of the machine or container, or 0 if it is unknown. MemoryNeededBytes is what the node
	// may need with a full Redis budget.
	MemoryBytes       uint64 `json:"memory_bytes"`
	MemoryNeededBytes uint64 `json:"memory_needed_bytes"`
	// Repairs counts how often the node has replaced damaged files of its database since its start. Damage describes what
	// it could not repair.
	Repairs uint64 `json:"repairs,omitempty"`
	Damage  string `json:"damage,omitempty"`
	// Erasure says how far the node has removed deleted data from its files.
	Erasure NodeErasure `json:"erasure,omitzero"`
}

// advice returns what an operator should do about the node with the given name.
func (s Storage) advice(node string) (out []string) {
	if e := s.Erasure; e.Overdue {
		out = append(
			out,
			fmt.Sprintf(
				"%s may still have data that was deleted before the deadline erase-within: %s",
				node,
				cmp.Or(e.Problem, "it is being erased"),
			),
		)
	}
	if s.MemoryBytes != 0 && s.MemoryBytes < s.MemoryNeededBytes {
		out = append(
			out,
			fmt.Sprintf(
				"%s has %d MiB of memory, and may need %d MiB when the Redis budget is full: give it more, or see baton settings set redis-budget",
				node,
				s.MemoryBytes>>20,
				s.MemoryNeededBytes>>20,
			),
		)
	}
	if s.Damage != "" {
		out = append(out, fmt.Sprintf("the database of %s is damaged, and not repaired (%s): see its log", node, s.Damage))
	} else if s.Repairs > 0 {
		out = append(out, node+" had damaged files in its database, and has replaced them: check its disk")
	}
	return out
}

// AuditRequest names an audit. The first request with a token begins it; further ones return its progress.
type AuditRequest struct {
	Token string `json:"token"`
}

// NodeAudit is the progress or the result of one node's audit of its database.
type NodeAudit struct {
	Node  string `json:"node"`
	Done  bool   `json:"done"`
	Bytes uint64 `json:"bytes"` // read so far
	// Problem describes the damage that the node has found. It then tries to repair itself.
	Problem string `json:"problem,omitempty"`
	// Unreachable is set if the node did not respond.
	Unreachable bool `json:"unreachable,omitempty"`
}

const (
	// auditPoll is the time between two requests for the progress of an audit, and auditCallTimeout bounds each.
	auditPoll        = 250 * time.Millisecond
	auditCallTimeout = 30 * time.Second
	// auditSilentMax is the number of requests in a row that a node may miss before it counts as unreachable.
	auditSilentMax = 8
)

// Audit makes each node compare its database's files with their checksums, and compute hash and indexes anew from all
// rows. That takes one processor of each node, for about a minute for each million sessions; the nodes serve meanwhile.
// Audit returns when each node is done or unreachable. Before that it calls progress, which may be nil, several times a second.
func (a *Client) Audit(ctx context.Context, progress func([]NodeAudit)) ([]NodeAudit, error) {
	req, silent := AuditRequest{Token: rand.Text()}, map[string]int{}
	for {
		one, cancel := context.WithTimeout(ctx, auditCallTimeout)
		nodes, err := call(one, a, MethodAudit, req)
		cancel()
		pending := false
		for _, n := range nodes {
			silent[n.Node]++
			if !n.Unreachable {
				silent[n.Node] = 0
			}
			pending = pending || !n.Done && silent[n.Node] <= auditSilentMax
		}
		if err != nil || !pending {
			return nodes, err
		}
		if progress != nil {
			progress(nodes)
		}
		select {
		case <-time.After(auditPoll):
		case <-ctx.Done():
			return nodes, ctx.Err()
		}
	}
}
