package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
)

const (
	// largestListed and largestListedMax are the default and the bound of --limit for "session list --sizes".
	largestListed, largestListedMax = 10, 1000
	// typesListed bounds the types that are reported by name, because clients may choose their ids.
	typesListed = 100
)

// sizeSum counts sessions, and the bytes that they take of the disk budget.
type sizeSum struct {
	Sessions int    `json:"sessions"`
	Bytes    uint64 `json:"bytes"`
}

func (s *sizeSum) add(other sizeSum) {
	s.Sessions += other.Sessions
	s.Bytes += other.Bytes
}

// typeSize is the sum of the sessions whose ids begin with a type and a colon.
type typeSize struct {
	Type string `json:"type"`
	sizeSum
}

// sizeReport is the output of "session list --sizes".
type sizeReport struct {
	Total       sizeSum             `json:"total"`
	Types       []typeSize          `json:"types"`        // largest first
	OtherTypes  sizeSum             `json:"other_types"`  // beyond typesListed
	WithoutType sizeSum             `json:"without_type"` // ids without a colon
	Largest     []admin.SessionInfo `json:"largest"`      // largest first

	largestMax int
	current    typeSize // the type that is being counted
}

func newSizeReport(largestMax int) *sizeReport {
	return &sizeReport{Types: []typeSize{}, Largest: []admin.SessionInfo{}, largestMax: largestMax}
}

// add counts a session. Sessions must come in the order of their ids, in which no type interrupts another. So the sum
// of a type is final when the next type begins, and small types can be dropped without error.
func (r *sizeReport) add(s admin.SessionInfo) {
	size := sizeSum{1, s.Bytes}
	r.Total.add(size)
	r.Largest = insertByBytes(r.Largest, s, func(s admin.SessionInfo) uint64 { return s.Bytes })
	r.Largest = r.Largest[:min(len(r.Largest), r.largestMax)]
	name, _, hasType := strings.Cut(s.ID, ":")
	if !hasType {
		r.WithoutType.add(size)
		return
	}
	if name != r.current.Type {
		r.endType()
	}
	r.current.Type = name
	r.current.add(size)
}

// endType must follow the last session of each type.
func (r *sizeReport) endType() {
	if r.current.Sessions > 0 {
		r.Types = insertByBytes(r.Types, r.current, func(t typeSize) uint64 { return t.Bytes })
	}
	if len(r.Types) > typesListed {
		r.OtherTypes.add(r.Types[typesListed].sizeSum)
		r.Types = r.Types[:typesListed]
	}
	r.current = typeSize{}
}

// insertByBytes inserts v into a list that has its largest element first.
func insertByBytes[T any](list []T, v T, bytes func(T) uint64) []T {
	return slices.Insert(list, sort.Search(len(list), func(i int) bool { return bytes(list[i]) < bytes(v) }), v)
}

// listSizes prints the sizes of the sessions that match f, and the f.Limit largest of them. It asks for one page at a
// time, so no node keeps any state for it.
func listSizes(ctx context.Context, con *console, a *admin.Client, timeout time.Duration, f admin.SessionFilter) error {
	report, logProgress := newSizeReport(f.Limit), con.progressLog()
	for s, err := range eachSession(ctx, a, timeout, f) {
		if err != nil {
			return err
		}
		report.add(s)
		logProgress("counted %d sessions", report.Total.Sessions)
	}
	report.endType()
	con.print(report, report.print)
	return nil
}

func (r *sizeReport) print(w io.Writer) {
	var rows [][]string
	for _, t := range slices.Concat(r.Types, []typeSize{{"(other types)", r.OtherTypes}, {"(no type)", r.WithoutType}}) {
		if t.Sessions > 0 {
			rows = append(rows, []string{t.Type, formatInt(t.Sessions), formatSize(t.Bytes)})
		}
	}
	printTable(w, "TYPE SESSIONS BYTES", append(rows, []string{"(all)", formatInt(r.Total.Sessions), formatSize(r.Total.Bytes)}))

	fmt.Fprintln(w, "\nLargest sessions")
	rows = nil
	for _, s := range r.Largest {
		rows = append(rows, []string{s.Cell, s.ID, s.Identity, formatOwner(s, ""), formatSize(s.Bytes)})
	}
	printTableByCell(w, "ID USER OWNER BYTES", rows)
}
