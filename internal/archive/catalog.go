package archive

import (
	"encoding/hex"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Moment names a state of a cluster by a time, or a state of one cell by a log index. The zero value is the newest state.
type Moment struct {
	Time  time.Time
	Index uint64
}

// Cluster holds the chains of one cluster: one for each cell, and one more for each recovery of a cell.
type Cluster struct {
	ID     string
	Chains []*Chain
	// Start and End are the first and the last moment that any cell can restore.
	Start, End time.Time
}

// Clusters groups the result of List, and leaves out the clusters without a base. The cluster that has begun last comes last.
func Clusters(chains []*Chain) (list []*Cluster) {
	for _, chain := range chains {
		i := slices.IndexFunc(list, func(c *Cluster) bool { return c.ID == chain.ID.Cluster })
		if i < 0 {
			i = len(list)
			list = append(list, &Cluster{ID: chain.ID.Cluster})
		}
		list[i].add(chain)
	}
	list = slices.DeleteFunc(list, func(c *Cluster) bool { return c.Start.IsZero() })
	slices.SortStableFunc(list, func(a, b *Cluster) int { return a.Start.Compare(b.Start) })
	return list
}

func (c *Cluster) add(chain *Chain) {
	c.Chains = append(c.Chains, chain)
	for _, v := range chain.Intervals() {
		if c.Start.IsZero() || v.Start().Time.Before(c.Start) {
			c.Start = v.Start().Time
		}
		if v.End().Time.After(c.End) {
			c.End = v.End().Time
		}
	}
}

// Cells returns the names of the cells that have files, with the first cell in front.
func (c *Cluster) Cells() []string {
	cells := []string{wire.FirstCellName}
	for _, chain := range c.Chains {
		if !slices.Contains(cells, chain.ID.Cell) {
			cells = append(cells, chain.ID.Cell)
		}
	}
	return cells
}

// NewestBase returns the cut that consists of the newest base of any cell.
func (c *Cluster) NewestBase() (newest Cut) {
	for _, chain := range c.Chains {
		if n := len(chain.Bases); n > 0 && chain.Bases[n-1].Time.After(newest.Base.Time) {
			newest = Cut{Chain: chain, Base: chain.Bases[n-1]}
		}
	}
	return newest
}

// silenceMax is how long a cluster that has run beside another may upload nothing, and still count as running.
const silenceMax = 2 * time.Hour

// Former returns the chains of a List that no leader continues or prunes, as far as the names show: those of clusters that have
// ended, those from before the recovery of a cell, and those of removed cells.
func Former(chains []*Chain) []*Chain {
	clusters := Clusters(chains)
	if len(clusters) == 0 {
		return nil
	}
	present := slices.MaxFunc(clusters, func(a, b *Cluster) int { return a.End.Compare(b.End) })
	plan, err := present.PlanAll(Moment{})
	return slices.DeleteFunc(slices.Clone(chains), func(c *Chain) bool {
		if len(c.Bases) == 0 && c.Segments[len(c.Segments)-1].Time.After(present.End) { // its first base is under way
			return true
		}
		if c.ID.Cluster != present.ID {
			return slices.ContainsFunc(clusters, func(other *Cluster) bool {
				return other.ID == c.ID.Cluster && other.End.After(present.Start) && present.End.Sub(other.End) < silenceMax
			})
		}
		cut, found := plan.Find(c.ID.Cell)
		return err != nil || plan.IsEarlier || found && cut.Chain == c
	})
}

// Choice says which of the clusters at a target is meant. Both fields are optional hexadecimal ids.
type Choice struct {
	Required string
	// Preferred is chosen if its archive had begun at the moment.
	Preferred string
}

// Choose returns the cluster that ran at a time, or the newest one for the zero time. It fails with BAD_REQUEST if that is
// in doubt: a cluster that was founded after a disaster, or a copy for a rehearsal, must not be taken for its original.
func Choose(clusters []*Cluster, choice Choice, at time.Time) (*Cluster, error) {
	hasBegun := func(c *Cluster) bool { return at.IsZero() || !c.Start.After(at) }
	var chosen *Cluster
	for _, c := range clusters {
		if c.ID == choice.Required || choice.Required == "" && c.ID == choice.Preferred && hasBegun(c) {
			return c, nil
		}
		if chosen == nil || hasBegun(c) {
			chosen = c
		}
	}
	switch {
	case choice.Required != "":
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the archive has no base of cluster %s: `baton snapshot list` prints the clusters",
			choice.Required,
		)
	case chosen == nil:
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"there is no archive with a base here: check the location with `baton snapshot list`",
		)
	}
	for _, other := range clusters {
		switch {
		case other == chosen:
		case !areRelated(other.ID, chosen.ID):
			return nil, wire.Errorf(
				wire.Code_BAD_REQUEST,
				"the archive has the unrelated clusters %s and %s: choose one with --from-cluster",
				other.ID,
				chosen.ID,
			)
		case hasBegun(other) && other.End.After(chosen.Start):
			return nil, wire.Errorf(
				wire.Code_BAD_REQUEST,
				"the clusters %s and %s have written to the archive at the same time, as an original and its copy do: choose one with --from-cluster",
				other.ID,
				chosen.ID,
			)
		}
	}
	return chosen, nil
}

func areRelated(clusterA, clusterB string) bool {
	a, _ := hex.DecodeString(clusterA) // an invalid id is related to no other id
	b, _ := hex.DecodeString(clusterB)
	return wire.SameLineage(a, b)
}
