package monitor

import (
	"bytes"
	"context"
	"net/http"
	"runtime/pprof"
	"sync"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// logTailLines is how many lines of its log a node keeps for a debug bundle. It keeps level
// info and above, regardless of the configured level.
const logTailLines = 2000

// LogTail keeps the last lines of a log.
type LogTail struct {
	mu    sync.Mutex
	lines [logTailLines][]byte
	next  int
}

// Write stores one line.
func (t *LogTail) Write(line []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lines[t.next%logTailLines] = bytes.Clone(line)
	t.next++
	return len(line), nil
}

func (t *LogTail) text() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []byte
	for i := range t.lines {
		out = append(out, t.lines[(t.next+i)%logTailLines]...)
	}
	return out
}

// responseBuffer is an http.ResponseWriter that keeps the body in memory.
type responseBuffer struct {
	bytes.Buffer
	head http.Header
}

func (p *responseBuffer) Header() http.Header { return p.head }

func (p *responseBuffer) WriteHeader(int) {}

// DebugBundlePart returns this node's part of a debug bundle.
func (m *Monitor) DebugBundlePart(ctx context.Context, _ struct{}) (admin.Debug, error) {
	out := admin.Debug{Node: m.cfg.Name, Version: m.cfg.Version, Faults: []admin.Fault{}, Log: string(m.cfg.Tail.text())}
	if m.cfg.Sources() != nil {
		out.Faults = append(out.Faults, m.Faults()...)
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "/metrics", http.NoBody)
		if err != nil {
			return out, err
		}
		metrics := responseBuffer{head: http.Header{}}
		m.Handler().ServeHTTP(&metrics, req)
		out.Metrics = metrics.String()
	}
	var stacks, heap bytes.Buffer
	err := pprof.Lookup("goroutine").WriteTo(&stacks, 1)
	if err == nil {
		err = pprof.Lookup("heap").WriteTo(&heap, 0)
	}
	if err != nil {
		return out, wire.Errorf(wire.Code_INTERNAL, "cannot write the profiles: %v", err)
	}
	out.Goroutines, out.Heap = stacks.String(), heap.Bytes()
	return out, nil
}
