package rpcnet

import (
	"strings"
	"testing"
)

// TestPartOfAFrameIsHeard: a large frame may take a slow client longer than all heartbeats
// that it may miss, and it cannot answer them meanwhile.
func TestPartOfAFrameIsHeard(t *testing.T) {
	st := &Stream{r: strings.NewReader("\x00\x01\x00\x00the first bytes"), begun: true}
	if _, err := st.recvRaw(); err == nil || !st.received.Load() {
		t.Errorf("%v; heard: %v", err, st.received.Load())
	}
}
