package overload

import (
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// costlyAfter is the mean time of handlers beyond which they take turns.
	costlyAfter = 500 * time.Microsecond
	// processorsFloor is the floor of the queue of handlers; see NewQueue.
	processorsFloor = 4
)

// Processors is the queue of the handlers that run in the node's process.
//
// If each handler simply ran on its goroutine, the queue would be the scheduler's. Nobody could measure it, and the
// renewal of the node's lease would wait in it too. So costly handlers begin one after another, each when the scheduler
// has run the other goroutines. Their number is not limited, because a handler may block.
type Processors struct {
	*Queue
	turn chan struct{} // holds a value while a handler yields to the scheduler
	cost atomic.Int64  // a moving average of the handlers' time, in nanoseconds
}

// NewProcessors returns an empty queue on a monotonic clock.
func NewProcessors(now func() time.Duration) *Processors {
	return &Processors{Queue: NewQueue(now, processorsFloor), turn: make(chan struct{}, 1)}
}

// Run calls a function that runs handlers, when it is their turn.
func (p *Processors) Run(handlers func()) {
	if p.cost.Load() > int64(costlyAfter) {
		place := p.Enter(1)
		p.turn <- struct{}{}
		runtime.Gosched()
		<-p.turn
		p.Pass(place)
	}
	began := p.now()
	handlers()
	took := min(p.now()-began, 8*costlyAfter) // so that one pause of the process is not enough
	p.cost.Add((int64(took) - p.cost.Load()) / 16)
}
