package backend

import (
	"bytes"
	"context"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
)

const (
	batchesInFlightMax = 2
	// batchPause is how long reads go by themselves after a batch of which most were not served.
	batchPause = time.Second
)

// batcher lets the reads of sleeping sessions share an HTTP request if they arrive while others are in flight. It has no timer,
// and makes one attempt. A read that it does not serve is then sent by itself, with the usual retries.
type batcher struct {
	client *Client

	mu          sync.Mutex
	waiting     []*batchedRead
	inFlight    int
	isGathering bool // a goroutine is about to take the waiting reads
	pausedUntil time.Time
}

type batchedRead struct {
	request     [][]byte // the fields
	code, reply []byte   // valid when done is closed
	done        chan struct{}
}

// read reports false if the caller must send the read by itself.
func (b *batcher) read(ctx context.Context, session, method string, input []byte) (reply []byte, ok bool, _ error) {
	isSuited := kv.IsRead(method) && len(session)+len(input) <= kv.BatchFieldBytesMax && tracing.FromContext(ctx) == ""
	if !isSuited || ctx.Err() != nil || !b.client.router.seemsAsleep(session) {
		return nil, false, nil
	}
	r := &batchedRead{request: [][]byte{[]byte(session), []byte(method), bytes.Clone(input)}, done: make(chan struct{})}
	if !b.add(r) {
		return nil, false, nil
	}
	select {
	case <-r.done:
	case <-ctx.Done():
		return nil, false, nil
	}
	if string(r.code) == wire.Code_OK.Label() {
		return bytes.Clone(r.reply), true, nil
	}
	code, ok := wire.CodeNamed(string(r.code))
	return nil, ok, &wire.Error{Code: code, Message: string(r.reply)}
}

// add reports false during a pause, and if a whole batch waits already.
func (b *batcher) add(r *batchedRead) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) == kv.BatchReadsMax || time.Now().Before(b.pausedUntil) {
		return false
	}
	b.waiting = append(b.waiting, r)
	if b.inFlight < batchesInFlightMax && !b.isGathering {
		b.inFlight++
		b.isGathering = true
		go b.sendAll()
	}
	return true
}

// sendAll sends batches until no read waits.
func (b *batcher) sendAll() {
	for reads := b.take(); len(reads) > 0; reads = b.take() {
		if served := b.send(reads); 2*served < len(reads) {
			b.mu.Lock()
			b.pausedUntil = time.Now().Add(batchPause)
			reads, b.waiting = append(reads, b.waiting...), nil
			b.mu.Unlock()
		}
		for _, r := range reads {
			close(r.done)
		}
	}
}

func (b *batcher) take() (reads []*batchedRead) {
	runtime.Gosched() // callers that were answered together return together
	b.mu.Lock()
	defer b.mu.Unlock()
	reads, b.waiting = b.waiting, nil
	b.isGathering = false
	if len(reads) == 0 {
		b.inFlight--
	}
	return reads
}

// send sets the outcomes of reads, and returns how many have one.
func (b *batcher) send(reads []*batchedRead) (served int) {
	var fields [][]byte
	for _, r := range reads {
		fields = append(fields, r.request...)
	}
	body := append([]byte{byte(len(reads))}, kv.EncodeFields(fields...)...)
	ctx, cancel := context.WithTimeout(context.Background(), firstSilence)
	defer cancel()
	router, began := b.client.router, time.Now()
	a := attempt{node: router.chooseFirst("", true)}
	a.run(ctx, b.client, &request{method: http.MethodPost, path: strings.TrimPrefix(kv.BatchPath, "sessions"), body: body})
	fields, _ = kv.DecodeFields(a.body, 2*len(reads)) // there are none after an error
	for i := range len(fields) / 2 {
		if reads[i].code, reads[i].reply = fields[2*i], fields[2*i+1]; len(reads[i].code) > 0 {
			served++
		}
	}
	switch {
	case served > 0:
		router.learn(a.node, "", a.header)
	case a.header == nil, time.Since(began) > firstSilence/2:
		router.avoid(a.node)
	}
	return served
}
