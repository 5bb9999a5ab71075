package admin

// ReplaceRequest moves the vote of Node to another server.
type ReplaceRequest struct {
	Node string `json:"node"`
	With string `json:"with,omitempty"` // empty: any spare
}

// RemoveRequest removes a server. Leaving is set by a node that requests its own removal.
type RemoveRequest struct {
	Node    string `json:"node"`
	Leaving bool   `json:"leaving,omitempty"`
}

// ServerChange is the result of a change to Raft's configuration.
type ServerChange struct {
	Node string `json:"node"`
	// Replacement is the node that received the vote, if it moved.
	Replacement string `json:"replacement,omitempty"`
}
