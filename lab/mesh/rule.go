package mesh

import "net/netip"

// Rule selects packets that a firewall drops; see Config.Drop.
type Rule struct {
	From, To netip.Addr
	// Port, if not 0, limits the rule to TCP segments for this port.
	Port uint16
	// NewOnly limits a rule with a Port to the segments that begin a connection.
	NewOnly bool
}
