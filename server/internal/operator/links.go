package operator

import (
	"slices"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// LocalLinks holds what one node knows about its links. All strings are ids of nodes.
type LocalLinks struct {
	// NoManagementPort and NoUserPort have the nodes at which this node cannot connect to that port.
	NoManagementPort []string `json:"no_management_port,omitempty"`
	NoUserPort       []string `json:"no_user_port,omitempty"`
	// Heard has nodes whose messages arrive here.
	Heard []string `json:"heard,omitempty"`
	// Slow is true if the node's own link is often late, although the node still serves.
	Slow bool `json:"slow,omitempty"`
}

// addLinkFaults adds the faults of the nodes with slow links. They are no faults of /readyz, because such a node serves.
func addLinkFaults(st *admin.Status, reports map[string]nodeReport) {
	for i := range st.Nodes {
		if n := &st.Nodes[i]; reports[n.ID].Links.Slow {
			st.Healthy = false
			n.Faults = append(n.Faults, admin.Fault{
				Code:    admin.FaultSlowLink,
				Message: "its link with the other nodes is slow, or loses packets (slow_link): check its network",
			})
		}
	}
}

// listBrokenLinks returns the broken links from the nodes that have sent a report. It leaves out the links to a node of
// which there is no sign of life, because that node is simply down. worker returns the row of a node of any cell, or nil.
func listBrokenLinks(
	nodes []admin.NodeStatus,
	reports map[string]nodeReport,
	worker func(id string) *wire.WorkerRow,
) (links []admin.BrokenLink) {
	var running []string
	for id, r := range reports {
		running = append(append(running, id), r.Links.Heard...)
	}
	for _, from := range nodes {
		own := reports[from.ID].Links
		for _, id := range own.NoManagementPort {
			if to := worker(id); to != nil && slices.Contains(running, id) {
				links = append(
					links,
					admin.BrokenLink{From: from.Name, To: to.GetName(), Port: admin.PortManagement, Addr: to.GetEndpoint().MgmtAddr()},
				)
			}
		}
		for _, id := range own.NoUserPort {
			if to := worker(id); to != nil {
				links = append(
					links,
					admin.BrokenLink{From: from.Name, To: to.GetName(), Port: admin.PortUser, Addr: to.GetEndpoint().RelayAddrs()[0]},
				)
			}
		}
	}
	return links
}
