package httpapi

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// P9: large replies leave processors to others, and a small reply does not wait for them.
func TestLargeRepliesShareHalfOfTheProcessors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int32
		finish := make(chan struct{})
		defer close(finish)
		c := newReplyChecker()
		c.isJSON = func(reply []byte) bool {
			if len(reply) > largeReplyBytes {
				running.Add(1)
				<-finish
			}
			return true
		}
		processors := runtime.GOMAXPROCS(0)
		for range processors + 1 {
			go c.check(make([]byte, largeReplyBytes+1))
		}
		synctest.Wait()
		if got := int(running.Load()); got != max(processors/2, 1) {
			t.Errorf("%d large replies are checked at once on %d processors", got, processors)
		}
		c.check([]byte("1"))
	})
}
