package rpcnet

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// progressEvery is the shortest interval at which a node tells a client that a frame is still arriving.
const progressEvery = 250 * time.Millisecond

// frameReader reads the frames of a Stream, and counts the buffer that it reads into.
type frameReader Stream

func (r *frameReader) Read(b []byte) (int, error) {
	r.input.Set(r.holding, max(cap(r.buf), r.frameBytes+len(b)))
	n, err := r.r.Read(b)
	r.frameBytes += n
	if 0 < n && n < len(b) {
		(*Stream)(r).reportProgress()
	}
	return n, err
}

// reportProgress is called when only a part of a frame has arrived. On a slow line the rest may take minutes, and the
// acknowledgements of packets do not show the client that this node reads it. So the node sends AckWanted meanwhile,
// whose answer changes nothing.
func (st *Stream) reportProgress() {
	if st.Relayed() || !st.isAuthenticated.Load() {
		return
	}
	now := st.srv.cfg.Clock.Now()
	if now < st.progressAt {
		return
	}
	if st.progressAt != 0 {
		_ = st.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_AckWanted{AckWanted: &wire.AckWanted{}}})
	}
	st.progressAt = now + progressEvery
}
