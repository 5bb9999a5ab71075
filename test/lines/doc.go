// Package lines tests each client on each kind of bad line: slow, distant, lossy, with a changing address, and behind a
// load balancer. The clients are processes in network namespaces of their own, and the test carries their packets, so
// the real TCP and QUIC meet the faults. Run it with make test-lines.
package lines
