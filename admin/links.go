package admin

import "fmt"

// The values of BrokenLink.Port.
const (
	PortManagement = "management"
	PortUser       = "user"
)

// BrokenLink says that the node From cannot connect to a port of the node To, although To runs. It says nothing about the
// opposite direction. A link to a user port is tested only when a client's requests are relayed on it.
type BrokenLink struct {
	From string `json:"from"` // a node's name, like To
	To   string `json:"to"`
	Port string `json:"port"` // PortManagement or PortUser
	Addr string `json:"addr"` // the host:port that From dials
}

// String describes the link in a sentence.
func (l BrokenLink) String() string {
	return fmt.Sprintf("%s cannot connect to the %s port of %s (%s)", l.From, l.Port, l.To, l.Addr)
}
