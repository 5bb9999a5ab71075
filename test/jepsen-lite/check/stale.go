package check

import (
	"fmt"

	"github.com/baton-cluster/baton/test/jepsen-lite/history"
)

// findStaleRead looks for the plainest way in which a register is not linearizable: a read returns a value
// although another value had replaced it before the read began. ops are the operations on one key.
func findStaleRead(ops []history.Op) (Violation, bool) {
	puts := map[string]*history.Op{}
	for i := range ops {
		op := &ops[i]
		if op.Kind == history.Get {
			continue
		}
		if op.Kind != history.Put || puts[op.Arg] != nil {
			return Violation{}, false // a value does not identify its write
		}
		puts[op.Arg] = op
	}
	firstSeen := map[string]*history.Op{} // the first response that shows each value: to its write, or to a read
	for i := range ops {
		op := &ops[i]
		value := op.Ret
		if op.Kind == history.Put {
			value = op.Arg
		}
		if first := firstSeen[value]; op.Outcome == history.OK && (first == nil || op.Return < first.Return) {
			firstSeen[value] = op
		}
	}
	for i := range ops {
		read := &ops[i]
		if read.Kind != history.Get || read.Outcome != history.OK {
			continue
		}
		old := firstSeen[read.Ret]
		for value, put := range puts {
			if later := firstSeen[value]; later != nil && old.Return < put.Call && later.Return < read.Call {
				return Violation{Check: "stale read", Session: read.Session, Detail: fmt.Sprintf(
					"key %q: a read that began at %d ms got %q from %s, but a client had seen the later value %q from %s at %d ms",
					read.Key, read.Call/1e6, read.Ret, read.Node, value, later.Node, later.Return/1e6)}, true
			}
		}
	}
	return Violation{}, false
}
