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
	for i := range ops {
		read := &ops[i]
		old := puts[read.Ret]
		if read.Kind != history.Get || read.Outcome != history.OK || old == nil || old.Outcome != history.OK {
			continue
		}
		for j := range ops {
			if put := &ops[j]; put.Kind == history.Put && put.Outcome == history.OK && old.Return < put.Call && put.Return < read.Call {
				return Violation{Check: "stale read", Session: read.Session, Detail: fmt.Sprintf(
					"key %q: a read that began at %d ms got %q from %s, but %s had acknowledged the later value %q at %d ms",
					read.Key, read.Call/1e6, read.Ret, read.Node, put.Node, put.Arg, put.Return/1e6)}, true
			}
		}
	}
	return Violation{}, false
}
