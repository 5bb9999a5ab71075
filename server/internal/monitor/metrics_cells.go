package monitor

import (
	"cmp"
	"strconv"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/store/state"
)

var (
	metricCellSlots   = newMetricDesc("cell_slots", "Slots that this node's cell has, and the share that it should have.", "what")
	metricCellHandoff = newMetricDesc(
		"cell_handoff_slots",
		"Slots in the cell's handoffs that are under way, by direction: in or out.",
		"direction",
	)
	metricCellParcels = newMetricDesc(
		"cell_parcels",
		"Sessions that the outgoing handoff has exported. The cell keeps their copies until the handoff ends.",
	)
	metricCellStuck = newMetricDesc(
		"cell_handoff_stuck",
		"1 on the leader while the cell's current or next handoff makes no progress, else 0.",
	)
	metricCellHandoffs    = newMetricDesc("cell_handoffs_total", "Outgoing handoffs that this node has finished as leader.")
	metricCellOutgoing    = newMetricDesc("cell_outgoing_messages", "Messages that wait in this cell for sessions of other cells.")
	metricCellMessages    = newMetricDesc("cell_messages_total", "Messages that other cells have accepted from this node as leader.")
	metricCellUnreachable = newMetricDesc(
		"cell_unreachable",
		"1 on the leader if its last request to another cell's leader failed, else 0.",
		"other",
	)
	metricCellRequests = newMetricDesc(
		"cell_roster_requests_total",
		"Requests of this node, as leader, to exchange the roster with other cells.",
	)
	metricCellBytes = newMetricDesc("cell_roster_bytes_total", "Bytes of the roster requests and of their responses.")
)

// cellName returns the name of this node's cell. It returns "" while the node starts, and until the cluster has
// had a second cell.
func (m *Monitor) cellName() (name string) {
	if src := m.cfg.Sources(); src != nil {
		src.View(func(s *state.Reader) { name = s.Cells().Own().GetName() })
	}
	return name
}

func (src *Sources) collectCells(to sink) {
	stats := src.CellStats()
	src.View(func(s *state.Reader) {
		all := s.Cells()
		if !all.Enabled() {
			return
		}
		own := all.Own()
		to.gauge(metricCellSlots, float64(own.SlotCount()), "owned")
		to.gauge(metricCellSlots, float64(cells.Shares(all)[all.ID()]), "share")
		to.gauge(metricCellHandoff, float64(own.GetIncoming().GetCount()), "in")
		to.gauge(metricCellHandoff, float64(own.GetOutgoing().GetCount()), "out")
		to.gauge(metricCellParcels, float64(all.Exported()))
		to.gauge(metricCellOutgoing, float64(all.OutgoingMessages()))
		to.gauge(metricCellStuck, asFloat(stats.Obstacle != ""))
		to.counter(metricCellHandoffs, stats.Handoffs)
		to.counter(metricCellMessages, stats.Messages)
		to.counter(metricCellRequests, stats.RosterRequests)
		to.counter(metricCellBytes, stats.RosterBytes)
		for _, other := range all.Others() {
			_, failed := stats.Unreachable[other.GetId()]
			// The list has each name once. The roster may also have a former cell of that name.
			name := cmp.Or(all.List().Member(other.GetId()).GetName(), "#"+strconv.Itoa(int(other.GetId())))
			to.gauge(metricCellUnreachable, asFloat(failed), name)
		}
	})
}
