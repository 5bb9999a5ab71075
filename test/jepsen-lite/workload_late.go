package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"time"
)

// One caller opens, writes and closes sessions of one id. In between, it sends requests again that have had their answers,
// as a stalled link would. Those copies must change nothing (R5).

const (
	// lateSteps is the number of requests for one id.
	lateSteps = 16
	// noSession stands for the length of a journal that does not exist.
	noSession = -1
)

// lateRequests lists the requests, each with the length that it leaves a journal of n ids.
var lateRequests = []struct {
	method, path string
	after        func(n int) int
}{
	{http.MethodPut, "", func(n int) int { return max(n, 0) }},
	{http.MethodDelete, "", func(int) int { return noSession }},
	{http.MethodPost, "/calls/add?open", func(n int) int { return max(n, 0) + 1 }},
	{http.MethodPost, "/calls/add", func(n int) int {
		if n == noSession {
			return noSession
		}
		return n + 1
	}},
}

// runLateCopies reads the journal after each request. It ends early if an outcome is unknown.
func (h *httpLoad) runLateCopies(ctx context.Context, id string, rng *rand.Rand) {
	j, want := h.newJournal(id, rng), noSession
	var sent []httpRequest
	for step := range lateSteps {
		pause(ctx, time.Duration(journalPause*h.pace*float64(h.think)))
		kind := lateRequests[rng.IntN(len(lateRequests))]
		req := httpRequest{method: kind.method, path: id + kind.path, key: strconv.Itoa(step)}
		if kind.method == http.MethodPost {
			req.body = strconv.Quote(req.key)
		}
		if step > 0 && rng.IntN(2) == 0 {
			req = sent[rng.IntN(len(sent))]
			h.count(func(c *httpCounts) { c.LateCopies++ })
		} else {
			want = kind.after(want)
		}
		sent = append(sent, req)
		resp, err := j.send(ctx, req, rng.IntN(h.cluster.n), rng)
		if err != nil || resp.failure().Code == "app_crashed" {
			return
		}
		if got, ok := j.readLength(ctx, rng); ok && got != want {
			h.complain("late copy", id, fmt.Sprintf("the length is %d, want %d, after %v; the last request got %v", got, want, sent, resp))
			return
		}
	}
}

// readLength returns the number of ids in the journal, or noSession. ok is false if the read has failed.
func (j *journal) readLength(ctx context.Context, rng *rand.Rand) (length int, ok bool) {
	resp, err := j.send(ctx, httpRequest{method: http.MethodGet, path: j.id + "/queries/summary"}, rng.IntN(j.load.cluster.n), rng)
	if resp.status == http.StatusNotFound {
		return noSession, true
	}
	var summary struct{ Count int }
	ok = err == nil && resp.status == http.StatusOK && json.Unmarshal([]byte(resp.body), &summary) == nil
	return summary.Count, ok
}
