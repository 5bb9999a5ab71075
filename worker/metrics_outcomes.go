package worker

import (
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
)

// outcomes counts the responses to requests and queries by their code.
type outcomes [512]atomic.Uint64 // indexed by code, which is below 512; see code.proto

// sendAndCountResponse sends the response to a request or a query, and counts its code.
func (w *Worker) sendAndCountResponse(to *attachment, f *wire.ServerFrame) {
	if code := int(f.GetResponse().GetCode()); code < len(w.outcomes) {
		w.outcomes[code].Add(1)
	}
	_ = to.Send(f)
}

// Outcomes returns how many requests and queries were answered with each code.
func (w *Worker) Outcomes() map[wire.Code]uint64 {
	all := map[wire.Code]uint64{}
	for code := range w.outcomes {
		if n := w.outcomes[code].Load(); n > 0 {
			all[wire.Code(code)] = n
		}
	}
	return all
}
