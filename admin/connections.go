package admin

import (
	"context"
	"errors"

	"github.com/baton-cluster/baton/internal/wire"
)

// ConnectionInfo describes a connection to a node's user port, from a client or from a
// relaying node.
type ConnectionInfo struct {
	Node    string `json:"node"`
	ID      uint64 `json:"id"` // unique on its node, since the node's start
	Remote  string `json:"remote"`
	ALPN    string `json:"alpn"`
	Relay   bool   `json:"relay"` // the far end is a node that relays for clients
	ZeroRTT bool   `json:"zero_rtt"`
	Resumed bool   `json:"resumed"`
	AgeUS   int64  `json:"age_us"`
	// Sessions lists the sessions on the connection, including sessions that the node relays to
	// another owner.
	Sessions []string `json:"sessions"`
	// Identities lists the identities of the connection's clients, sorted. Anonymous clients are
	// omitted.
	Identities []string `json:"identities"`

	RTTUS         uint64 `json:"rtt_us"` // smoothed
	MinRTTUS      uint64 `json:"min_rtt_us"`
	BytesSent     uint64 `json:"bytes_sent"`
	BytesReceived uint64 `json:"bytes_received"`
	PacketsLost   uint64 `json:"packets_lost"`
}

// ConnectionFilter selects connections.
type ConnectionFilter struct {
	Node    string `json:"node,omitempty"`    // name or id; empty: all
	Session string `json:"session,omitempty"` // that carry this session; empty: all
	Limit   int    `json:"limit,omitempty"`   // 0: all
}

// ConnectionsListMax bounds a list of connections, which must fit a frame.
const ConnectionsListMax = 20_000

// Connections lists the connections of the nodes that can be reached, by node and
// age. It fails with TOO_MANY if the list would be longer than ConnectionsListMax.
func (a *Client) Connections(ctx context.Context, f ConnectionFilter) ([]ConnectionInfo, error) {
	return call(ctx, a, MethodConnections, f)
}

// ConnMoveReq is the request of MigrateConnection.
type ConnMoveReq struct {
	Node string `json:"node"`
	ID   uint64 `json:"id"`
	MigrateRequest
}

// MigrateConnection moves all sessions of a node's connection. req gives the target and the
// reason, and must not name a session. It returns the outcome for each session, and the joined
// errors of the failed moves.
func (a *Client) MigrateConnection(ctx context.Context, node string, id uint64, req MigrateRequest) ([]MigrationInfo, error) {
	out, err := call(ctx, a, MethodMigrateConnection, ConnMoveReq{Node: node, ID: id, MigrateRequest: req})
	if err == nil {
		err = joinMoveErrors(out)
	}
	return out, err
}

// joinMoveErrors joins the errors of the failed moves in list.
func joinMoveErrors(list []MigrationInfo) error {
	var faults []error
	for _, m := range list {
		if m.Code != "" {
			code, _ := wire.CodeNamed(m.Code)
			faults = append(faults, &wire.Error{Code: code, Message: m.Session + ": " + m.Why})
		}
	}
	return errors.Join(faults...)
}
