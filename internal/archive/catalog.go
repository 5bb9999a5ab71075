package archive

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Moment names a state of a cluster by a time, or a state of one cell by a log index. The zero value is the newest state.
type Moment struct {
	Time  time.Time
	Index uint64
	// IsOfPlan is set if Time is a Plan.Time. That is a time of the archive itself, so no doubt about clocks concerns it.
	IsOfPlan bool
}

// clockTime returns the time that an operator has read from a clock, or the zero time.
func (m Moment) clockTime() time.Time {
	if m.IsOfPlan {
		return time.Time{}
	}
	return m.Time
}

// Cluster holds the chains of one cluster: one for each cell, and one more for each recovery of a cell.
type Cluster struct {
	ID     string
	Chains []*Chain
	// Start and End are the first and the last moment that any cell can restore.
	Start, End time.Time
}

// Clusters groups the result of List, and leaves out the clusters that never had a base. The cluster that has begun last comes last.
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
	if recorded := chain.Recorded(); c.Start.IsZero() && len(recorded) > 0 { // its predecessor must not be taken for it
		c.Start = recorded[0].From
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

// silenceMax is how long a cluster may upload nothing, and still count as running. An idle cluster uploads each hour.
const silenceMax = 2 * time.Hour

// Former returns the chains of a List that no leader continues or prunes: those of clusters that a restore or a recovery
// has replaced, those from before the recovery of a cell, and those of removed cells. The newest cluster of each lineage
// counts as running, however old its files are.
func Former(chains []*Chain) []*Chain {
	var former []*Chain
	clusters := Clusters(chains)
	for _, present := range clusters {
		isLater := func(c *Cluster) bool { return LineageOf(c.ID) == LineageOf(present.ID) && c.End.After(present.End) }
		if !slices.ContainsFunc(clusters, isLater) {
			former = append(former, present.formerChains(chains)...)
		}
	}
	return former
}

// formerChains returns the chains of c and of its lineage that c has left behind.
func (c *Cluster) formerChains(chains []*Chain) []*Chain {
	plan, err := c.PlanAll(Moment{})
	return slices.DeleteFunc(slices.Clone(chains), func(chain *Chain) bool {
		cut, found := plan.Find(chain.ID.Cell)
		switch {
		case LineageOf(chain.ID.Cluster) != LineageOf(c.ID):
			return true
		case chain.ID.Cluster != c.ID: // it may be the original, of which c is only a copy
			isRecent := func(other *Chain) bool {
				return other.ID.Cluster == chain.ID.Cluster && c.End.Sub(other.lastTime()) < silenceMax
			}
			return slices.ContainsFunc(chains, isRecent)
		case len(chain.Bases) == 0 && c.End.Sub(chain.lastTime()) < silenceMax, len(chain.Files()) == 0: // its first base is under way
			return true
		default:
			return err != nil || plan.IsEarlier || found && cut.Chain == chain
		}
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
		case LineageOf(other.ID) != LineageOf(chosen.ID):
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
