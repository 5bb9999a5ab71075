// Package repair finds damage in a node's files, and replaces them with intact data of other nodes.
//
// A [Scrub] checks and repairs the database of a running node. [Damaged] stands in for a node that cannot start. A
// [Source] is the other side of both: it sends an intact node's snapshot and log.
package repair
