package backup_test

import (
	"bytes"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// fault is what a proxy does to one request.
type fault int

const (
	faultNone      fault = iota
	breaksRequest        // after half of its body
	stallsRequest        // likewise
	losesResponse        // after the store has done its work
	breaksResponse       // after half of its body
	stallsResponse       // likewise
	faultKinds     = int(stallsResponse)
)

// faultEvery is the number of requests of which one gets a fault.
const faultEvery = 10

// proxy stands between Baton and a store, and breaks or stalls a tenth of the requests. A stall lasts until the client
// gives up.
type proxy struct {
	store string // HOST:PORT
	// deniesDeletion makes the proxy refuse what a key without that permission cannot do.
	deniesDeletion atomic.Bool

	mu       sync.Mutex
	requests int
	unlucky  int // the request among the present faultEvery that gets the fault
	faults   map[fault]int
	stalls   []*stall
}

type stall struct{ began, ended time.Time }

// startProxy returns the proxy and its URL.
func startProxy(t *testing.T, store string) (*proxy, string) {
	p := &proxy{store: store, faults: map[fault]int{}}
	server := httptest.NewServer(p)
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
		t.Logf("the proxy had %d requests, with these faults by kind: %v", p.requests, p.faults)
	})
	return p, server.URL
}

func (p *proxy) nextFault() fault {
	p.mu.Lock()
	defer p.mu.Unlock()
	position := p.requests % faultEvery
	p.requests++
	if position == 0 {
		p.unlucky = rand.N(faultEvery)
	}
	if position != p.unlucky {
		return faultNone
	}
	f := fault(1 + rand.N(faultKinds))
	p.faults[f]++
	return f
}

func (p *proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodDelete && p.deniesDeletion.Load() {
		http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
		return
	}
	f := p.nextFault()
	if f == breaksRequest || f == stallsRequest {
		if r.ContentLength > 0 { // the store gets half of the body, and then loses the connection
			_, _, _ = forward(p.store, r, io.LimitReader(r.Body, r.ContentLength/2))
		}
		p.drop(r, f == stallsRequest)
	}
	resp, body, err := forward(p.store, r, r.Body)
	if err != nil || f == losesResponse || f != faultNone && len(body) == 0 {
		p.drop(r, f == stallsResponse)
	}
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	if f == faultNone {
		_, _ = w.Write(body)
		return
	}
	_, _ = w.Write(body[:len(body)/2])
	_ = http.NewResponseController(w).Flush()
	p.drop(r, f == stallsResponse)
}

// forward sends a request to a store, and returns the response with its body. It keeps the header Host, which is signed.
func forward(store string, r *http.Request, body io.Reader) (*http.Response, []byte, error) {
	out := r.Clone(r.Context())
	out.URL.Scheme, out.URL.Host = "http", store
	if r.ContentLength > 0 {
		out.Body = io.NopCloser(body)
	}
	resp, err := http.DefaultTransport.RoundTrip(out)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	var content bytes.Buffer
	_, err = content.ReadFrom(resp.Body)
	return resp, content.Bytes(), err
}

// drop closes the connection of a request, after a stall if stalls is set. It does not return.
func (p *proxy) drop(r *http.Request, stalls bool) {
	if stalls {
		s := &stall{began: time.Now()}
		p.mu.Lock()
		p.stalls = append(p.stalls, s)
		p.mu.Unlock()
		_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice a closed connection
		<-r.Context().Done()
		p.mu.Lock()
		s.ended = time.Now()
		p.mu.Unlock()
	}
	panic(http.ErrAbortHandler)
}

// goBack returns the latest time since which the store has worked for d, until end. It has not worked during a stall.
func (p *proxy) goBack(end time.Time, d time.Duration) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	const step = 10 * time.Millisecond
	at := end
	for ; d > 0; at = at.Add(-step) {
		if !slices.ContainsFunc(p.stalls, func(s *stall) bool { return s.began.Before(at) && (s.ended.IsZero() || s.ended.After(at)) }) {
			d -= step
		}
	}
	return at
}
