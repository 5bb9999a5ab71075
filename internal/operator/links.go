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
