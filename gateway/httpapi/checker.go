package httpapi

import (
	"runtime"

	"github.com/baton-cluster/baton/internal/wire"
)

// largeReplyBytes is the size above which a reply takes a noticeable time to check and to send.
const largeReplyBytes = 32 << 10

// replyChecker finds out whether replies are JSON, which takes most of the processor time of a large read. Large replies
// share half of the processors, so that any number of readers leave the rest to other requests (P9).
type replyChecker struct {
	isJSON  func([]byte) bool
	running chan struct{}
}

func newReplyChecker() replyChecker {
	return replyChecker{isJSON: wire.IsJSON, running: make(chan struct{}, max(runtime.GOMAXPROCS(0)/2, 1))}
}

// check reports whether a reply is JSON. The memory of the replies that wait is bounded by API.pending.
func (c replyChecker) check(reply []byte) bool {
	if len(reply) > largeReplyBytes {
		c.running <- struct{}{}
		defer func() { <-c.running }()
	}
	return c.isJSON(reply)
}
