package cluster

import (
	"cmp"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// waitingCopyError returns an UNAVAILABLE error if a voter runs on a copy of its data directory, and may not vote because
// another voter is missing from found. See group.Group.IsCopy.
func (c *Cluster) waitingCopyError(found survey) error {
	var copies, missing []string
	if c.group.IsCopy() {
		copies = append(copies, c.cfg.Name)
	}
	for _, s := range c.Servers() {
		if !s.Voter || s.ID == c.cfg.ID {
			continue
		}
		switch i := slices.IndexFunc(found.own, func(a *wire.FindResp) bool { return a.GetNode() == s.ID }); {
		case i < 0:
			missing = append(missing, c.describeServer(s))
		case found.own[i].GetCopy():
			copies = append(copies, found.own[i].GetName())
		}
	}
	if len(copies) == 0 || len(missing) == 0 {
		return nil
	}
	return wire.Errorf(
		wire.Code_UNAVAILABLE,
		"the files of %s were copied or moved, and may lack acknowledged writes, so the cluster waits for all voters: "+
			"start %s, or if that is impossible, see `baton recover` and docs/operations/troubleshooting.md#copied-or-moved-data",
		strings.Join(copies, " and "),
		strings.Join(missing, " and "),
	)
}

// describeServer names a server for the operator. A node that has no leader knows only the names in its snapshot.
func (c *Cluster) describeServer(s Server) string {
	name := "node " + s.ID
	c.fsm.View(func(st *state.Reader) { name = cmp.Or(st.Worker(s.ID).GetName(), name) })
	return name + " at " + s.Addr
}
