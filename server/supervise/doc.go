// Package supervise runs a small process beside a node, its supervisor, which
// reports to other nodes that the node's process has ended. They then need not
// wait for its lease to expire. See DESIGN.md. The package is not a stable API.
package supervise

// Notice is the message that a supervisor sends when the process has ended,
// with its recipients.
type Notice struct {
	// Datagram is sent unchanged. Any response acknowledges it.
	Datagram []byte
	// To lists UDP addresses, as host:port.
	To []string
}

// State describes the supervisors that this process has lost.
type State struct {
	// Replaced counts the supervisors that have ended and were replaced.
	Replaced int
	// Failure is the reason why the last supervisor has no replacement, or empty.
	Failure string
}
