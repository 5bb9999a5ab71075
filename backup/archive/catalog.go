package archive

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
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

// Choice says which of the clusters and chains at a target are meant. All fields are optional.
type Choice struct {
	// Required and Preferred are hexadecimal ids. Preferred is chosen if no cluster is required, and the target has it.
	Required, Preferred string
	// RequiredChains and PreferredChains are names of chains. For a cell that has none of the first, the second count.
	RequiredChains, PreferredChains []string
	// Cell is the only cell that is of interest.
	Cell string
}

// Choose returns the cluster that a choice names, or the only one, with one chain for each cell. It fails with BAD_REQUEST
// rather than guess: the files cannot tell a successor from a drill, or from an attempt that was given up.
func Choose(clusters []*Cluster, choice Choice) (*Cluster, error) {
	whole, err := chooseCluster(clusters, choice)
	if err != nil {
		return nil, err
	}
	for _, name := range choice.RequiredChains {
		if !slices.ContainsFunc(whole.Chains, func(c *Chain) bool { return c.ID.String() == name }) {
			return nil, wire.Errorf(
				wire.Code_BAD_REQUEST,
				"cluster %s has no chain %s: `baton snapshot list` prints the chains",
				whole.ID,
				name,
			)
		}
	}
	chosen := &Cluster{ID: whole.ID}
	for _, cell := range whole.Cells() {
		chains := whole.candidateChains(cell, choice)
		if len(chains) > 1 && cmp.Or(choice.Cell, cell) == cell {
			return nil, errSeveralChains(chains)
		}
		for _, chain := range chains {
			chosen.add(chain)
		}
	}
	return chosen, nil
}

// candidateChains returns the chains of a cell that the choice names. If it names none of them, the result has all
// chains of the cell that have a base or a segment.
func (c *Cluster) candidateChains(cell string, choice Choice) []*Chain {
	filter := func(accepts func(*Chain) bool) []*Chain {
		return slices.DeleteFunc(slices.Clone(c.Chains), func(chain *Chain) bool { return chain.ID.Cell != cell || !accepts(chain) })
	}
	for _, names := range [][]string{choice.RequiredChains, choice.PreferredChains} {
		if named := filter(func(chain *Chain) bool { return slices.Contains(names, chain.ID.String()) }); len(named) > 0 {
			return named
		}
	}
	return filter(func(chain *Chain) bool { return len(chain.Files()) > 0 })
}

func errSeveralChains(chains []*Chain) error {
	var described []string
	for _, c := range chains {
		described = append(described, fmt.Sprintf("%v (from %s)", c.ID, FormatTime(c.firstTime())))
	}
	return wire.Errorf(
		wire.Code_BAD_REQUEST,
		"cell %s has several chains, as after its recovery: %s. Choose one with --from-chain; `baton status` names the present one",
		chains[0].ID.Cell,
		strings.Join(described, ", "),
	)
}

func chooseCluster(clusters []*Cluster, choice Choice) (*Cluster, error) {
	var described []string
	for _, c := range clusters {
		if c.ID == cmp.Or(choice.Required, choice.Preferred) {
			return c, nil
		}
		described = append(described, fmt.Sprintf("%s (%s to %s)", c.ID, FormatTime(c.Start), FormatTime(cmp.Or(c.End, c.Start))))
	}
	switch {
	case choice.Required != "":
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the archive has no base of cluster %s: `baton snapshot list` prints the clusters",
			choice.Required,
		)
	case len(clusters) == 0:
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"there is no archive with a base here: check the location with `baton snapshot list`",
		)
	case len(clusters) > 1:
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the archive has several clusters, as after a restore: %s. Choose one with --from-cluster",
			strings.Join(described, ", "),
		)
	}
	return clusters[0], nil
}
