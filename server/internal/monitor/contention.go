package monitor

import (
	"net/http"
	"net/http/pprof"
	"runtime"
	"sync"
)

// Sampling rates while a block or mutex profile is being recorded.
const (
	// blockRateNS is the argument of runtime.SetBlockProfileRate.
	blockRateNS = 10_000
	// mutexShare is the argument of runtime.SetMutexProfileFraction.
	mutexShare = 10
)

// contention counts the running requests for block and mutex profiles. Sampling is on only
// while there is a request, because it slows down the whole process.
var contention struct {
	mu       sync.Mutex
	requests int
	before   int // the mutex fraction that the embedding program had set
}

// serveContention serves the profile "block" or "mutex" for the duration in the parameter
// seconds.
func serveContention(profile string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("seconds") == "" {
			http.Error(w, "give a duration, such as ?seconds=5: contention is recorded only during the request", http.StatusBadRequest)
			return
		}
		adjustContentionSampling(1)
		defer adjustContentionSampling(-1)
		pprof.Handler(profile).ServeHTTP(w, r)
	}
}

// adjustContentionSampling adds delta to the running requests, and turns sampling on or off.
func adjustContentionSampling(delta int) {
	c := &contention
	c.mu.Lock()
	defer c.mu.Unlock()
	was := c.requests
	c.requests += delta
	switch {
	case was == 0:
		c.before = runtime.SetMutexProfileFraction(mutexShare)
		runtime.SetBlockProfileRate(blockRateNS)
	case c.requests == 0:
		runtime.SetMutexProfileFraction(c.before)
		runtime.SetBlockProfileRate(0)
	}
}
